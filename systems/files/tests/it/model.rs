//! Plays random operations against a plain model, in which each file has its own list of versions,
//! and each folder has its own content, deleted or not.
//!
//! Each upload has another size, so the size of a version tells its content.

mod links;
mod restores;

use std::collections::{BTreeMap, BTreeSet};

use common::db::sql;
use fastrand::Rng;
use serde_json::Value;
use testing::{Data, is_long};

use self::links::Link;
use crate::support::{Device, Site, database, start, text, undo_third_step};

const SHARED: &str = "/shared";

/// The number of kinds of operation, and of those among them that neither restore nor purge.
const ACTIONS: u8 = 30;
const PLAIN_ACTIONS: u8 = 19;

/// The index of a node in the model. The root is 0.
type Id = usize;

/// A file or folder. It only knows its name and its folder, so it follows every move.
#[derive(Clone, Default)]
struct Node {
    folder: Id,
    name: String,
    is_file: bool,
    /// The step in which it was deleted.
    deleted: Option<usize>,
    /// The number of that deletion's record.
    deletion: u64,
    is_purged: bool,
    /// The number and the size of each version, oldest first.
    versions: Vec<(u64, u64)>,
}

struct Model {
    device: Device,
    random: Rng,
    links: Vec<Link>,
    nodes: Vec<Node>,
    step: usize,
    /// The path and the size of each node that existed before a step, back to the last step that
    /// purged or joined histories.
    past: BTreeMap<usize, BTreeMap<Id, (String, u64)>>,
    /// The files that have got a version in this step, whose number only the server knows.
    written: Vec<(Id, u64)>,
}

#[tokio::test]
async fn each_file_and_folder_keeps_its_own_versions() {
    let (seeds, steps) = if is_long() { (0..24, 500) } else { (0..2, 150) };
    for seed in seeds {
        println!("seed {seed}");
        let site = Site::start(&[]);
        let mut model = Model::new(site.device("ada").await, seed).await;
        for _ in 0..steps {
            model.act(ACTIONS).await;
        }
    }
}

/// Plays all operations but restores and purges, removes what the later steps of the schema add,
/// and checks that they find each file's versions and each folder's content again.
#[tokio::test]
async fn the_migration_finds_the_file_of_each_version() {
    for seed in if is_long() { 100..116 } else { 100..102 } {
        println!("seed {seed}");
        let data = Data::new().with_objects();
        let nodes = [start(&data, &[])];
        let mut model = Model::new(Device::of(&nodes, "ada").await, seed).await;
        for _ in 0..if is_long() { 400 } else { 80 } {
            model.act(PLAIN_ACTIONS).await;
        }

        drop(nodes);
        undo_third_step(&data).await;
        undo_second_step(&data).await;
        let nodes = [start(&data, &[])];
        model.device = Device::of(&nodes, "ada").await;

        model.links.iter_mut().for_each(Link::forget);
        model.check("the migration").await;
        for id in model.existing() {
            model.check_history(id, "the migration").await;
        }
        for _ in 0..20 {
            model.act(ACTIONS).await;
        }
    }
}

async fn undo_second_step(data: &Data) {
    let db = database(data).await;
    for statement in [
        "drop table trash",
        "drop index versions_file",
        "alter table versions drop column file",
        "alter table files drop column file",
        "alter table owners drop column untimed",
        "alter table owners drop column floor_at",
        "create index versions_path on versions(owner, path, seq)",
        "update schemas set version = 1 where name like 'files%'",
    ] {
        db.execute(sql!(statement)).await.unwrap();
    }
}

impl Model {
    async fn new(device: Device, seed: u64) -> Self {
        device.ok(&format!("MKCOL /dav{SHARED}")).await;
        let mut model = Self {
            device,
            links: Vec::new(),
            past: BTreeMap::new(),
            random: Rng::with_seed(seed),
            nodes: vec![Node::default()],
            step: 0,
            written: Vec::new(),
        };
        let shared = model.add(SHARED, false);
        model.toggle_link(shared).await;
        model
    }

    /// Performs one of the first `actions` kinds of operation, and checks the result.
    async fn act(&mut self, actions: u8) {
        self.step += 1;
        let action = self.random.u8(..actions);
        let target = self.random_path();
        // Any entry but the root and the shared folder.
        let entry = self.random.choice(self.existing().split_off(2));
        let any = self.random.usize(..self.nodes.len());
        let done = format!("step {}, action {action} on {target}, {entry:?}, {any}", self.step);

        let state = self.existing().into_iter().map(|id| (id, (self.path(id), self.size(id))));
        self.past.insert(self.step, state.collect());

        match (action, entry) {
            (0..4, _) | (_, None) => self.upload(&target).await,
            (4..7, _) => self.make_folder(&target).await,
            (7..11, Some(entry)) => self.transfer("MOVE", entry, &target).await,
            (11, Some(entry)) => self.transfer("COPY", entry, &target).await,
            (12..15, Some(entry)) => self.remove(entry, action == 14).await,
            (15..17, Some(entry)) => self.save_like_an_editor(entry).await,
            (17..19, Some(entry)) => self.toggle_link(entry).await,
            (19..22, _) => self.restore_version().await,
            (22..24, _) => self.undo_deletion().await,
            (24..27, _) => self.restore_deletion().await,
            (27, Some(entry)) => self.purge_version(entry).await,
            (28, Some(entry)) => self.purge(&self.path(entry)).await,
            _ => self.purge(&self.path(any)).await,
        }

        self.check(&done).await;
        for path in [target, self.path(any)] {
            if let Some(id) = self.named(&path) {
                self.check_history(id, &done).await;
            }
        }
    }

    /// Returns a path in an existing folder. There are few names, so that they are often reused.
    fn random_path(&mut self) -> String {
        let mut folders = self.existing();
        folders.retain(|&id| !self.nodes[id].is_file && self.path(id).matches('/').count() < 4);
        let folder = self.random.choice(folders).unwrap();
        format!("{}/{}", self.path(folder), self.random.choice(["a", "b", "c"]).unwrap())
    }

    async fn upload(&mut self, path: &str) {
        let old = self.find(path);
        if old.is_none_or(|id| self.nodes[id].is_file) {
            self.device.put(path, "x".repeat(self.step)).await;
            let file = old.unwrap_or_else(|| self.add(path, true));
            self.written.push((file, self.step as u64));
        }
    }

    async fn make_folder(&mut self, path: &str) {
        if self.find(path).is_none() {
            self.device.ok(&format!("MKCOL /dav{path}")).await;
            self.add(path, false);
        }
    }

    /// Deletes an entry, and perhaps gives its name to a new folder.
    async fn remove(&mut self, entry: Id, is_reused: bool) {
        let path = self.path(entry);
        self.device.ok(&format!("DELETE /dav{path}")).await;
        self.delete(entry);

        if is_reused {
            self.make_folder(&path).await;
        }
    }

    async fn transfer(&mut self, method: &str, source: Id, to: &str) {
        let from = self.path(source);
        if is_within(&from, to) || is_within(to, &from) {
            return;
        }
        assert!(self.device.transfer(method, &from, to).await < 300);

        let old = self.find(to);
        if let Some(old) = old.filter(|&old| self.nodes[old].is_file && self.nodes[source].is_file)
        {
            self.written.push((old, self.size(source)));
            if method == "MOVE" {
                let versions = std::mem::take(&mut self.nodes[source].versions);
                self.nodes[old].versions.extend(versions);
                self.nodes[source].is_purged = true;
                self.past.clear();
            }
            return;
        }

        if let Some(old) = old {
            self.delete(old);
        }
        for id in self.existing_within(&from) {
            let path = format!("{to}{}", &self.path(id)[from.len()..]);
            let is_file = self.nodes[id].is_file;
            let new = if method == "COPY" { self.add(&path, is_file) } else { id };
            if is_file {
                self.written.push((new, self.size(id)));
            }
        }
        if method == "MOVE" {
            self.end_links(source);
            self.place(source, to);
        }
    }

    /// Saves a file through a temporary one, which adds versions to that file alone.
    async fn save_like_an_editor(&mut self, file: Id) {
        if !self.nodes[file].is_file {
            return;
        }
        let device = self.device.clone();
        let path = self.path(file);
        let [temporary, backup] = [".new.tmp", "~"].map(|suffix| format!("{path}{suffix}"));
        let newest = device.history().await[0]["version"].as_u64().unwrap();

        let style = self.random.u8(..3);
        let mut sizes = vec![self.step as u64; 2];
        device.put(&temporary, "x".repeat(self.step)).await;
        if style == 1 {
            device.ok(&format!("DELETE /dav{path}")).await;
        } else if style == 2 {
            assert_eq!(device.transfer("MOVE", &path, &backup).await, 201);
            sizes.insert(1, self.size(file));
        }
        assert!(device.transfer("MOVE", &temporary, &path).await < 300);
        if style == 2 {
            device.ok(&format!("DELETE /dav{backup}")).await;
        }

        let history = device.history().await;
        let numbers = history.iter().rev().filter_map(file_version).map(|(number, _)| number);
        for version in numbers.filter(|&number| number > newest).zip(sizes) {
            self.nodes[file].versions.push(version);
            self.note_shown();
        }
        self.past.clear();
    }

    async fn purge_version(&mut self, entry: Id) {
        if self.nodes[entry].versions.len() > 1 {
            let index = self.random.usize(..self.nodes[entry].versions.len() - 1);
            let (version, _) = self.nodes[entry].versions.remove(index);
            self.past.clear();
            self.device
                .ok(&format!("DELETE /versions{}?version={version}", self.path(entry)))
                .await;
        }
    }

    async fn purge(&mut self, path: &str) {
        self.device.ok(&format!("DELETE /versions{path}")).await;

        let Some(owner) = self.named(path) else { return };
        self.past.clear();
        for id in self.subtree(owner) {
            let node = &mut self.nodes[id];
            node.is_purged = node.deleted.is_some();
            node.versions.drain(..node.versions.len().saturating_sub(1));
        }
    }

    /// Compares all versions, the tree, and what a visitor of each link sees.
    async fn check(&mut self, done: &str) {
        let (history, tree) = tokio::join!(self.device.history(), self.device.ok("PROPFIND /dav"));

        for (file, size) in std::mem::take(&mut self.written) {
            let path = self.path(file);
            let newest = history.iter().find(|version| version["path"] == path).unwrap();
            self.nodes[file].versions.push((newest["version"].as_u64().unwrap(), size));
            self.nodes[file].versions.sort_unstable();
        }

        self.note_shown();

        for id in self.deleted() {
            if self.nodes[id].deleted == Some(self.step) {
                let path = self.path(id);
                let record =
                    history.iter().find(|it| it["path"] == path && it["kind"] == "deleted");
                self.nodes[id].deletion = record.unwrap()["version"].as_u64().unwrap();
            }
        }

        let with_path = |item: &Value| Some((file_version(item)?, item["current_path"].clone()));
        let mut expected = Vec::new();
        for id in self.all() {
            expected.extend(self.nodes[id].versions.iter().map(|&it| (it, self.path(id).into())));
        }
        expected.sort_by_key(|(version, _)| *version);
        let actual: Vec<_> = history.iter().rev().filter_map(with_path).collect();
        assert_eq!(actual, expected, "{done}");

        let paths = |root| self.existing_within(root).into_iter().map(|id| self.path(id)).collect();
        assert_eq!(listed(&tree, "/dav", ""), paths(""), "{done}");

        let roots: Vec<_> = self.links.iter().map(|link| self.path(link.folder)).collect();
        for (Link { url, .. }, root) in self.links.iter().zip(&roots) {
            let listing = text(self.device.anonymous(&format!("PROPFIND {url}"))).await;
            assert_eq!(listed(&listing, url, root), paths(root), "{done}");
        }
    }

    async fn check_history(&self, owner: Id, done: &str) {
        let path = self.path(owner);
        let history = self.device.json(&format!("GET /versions{path}")).await;
        let history = history.as_array().unwrap();
        let versions: Vec<_> = history.iter().rev().filter_map(file_version).collect();

        let members = self.subtree(owner).into_iter();
        let mut expected: Vec<_> = members.flat_map(|id| self.nodes[id].versions.clone()).collect();
        expected.sort_unstable();

        let is_whole = history.len() < 100;
        assert!(expected.ends_with(&versions), "{done}: {path} has {versions:?}");
        assert!(!is_whole || expected.len() == versions.len(), "{done}: {path} has {versions:?}");
    }

    fn add(&mut self, path: &str, is_file: bool) -> Id {
        let (folder, name) = path.rsplit_once('/').unwrap();
        let folder = self.find(folder).unwrap();
        self.nodes.push(Node { folder, name: name.to_owned(), is_file, ..Node::default() });
        self.nodes.len() - 1
    }

    fn place(&mut self, id: Id, path: &str) {
        let (folder, name) = path.rsplit_once('/').unwrap();
        self.nodes[id].folder = self.find(folder).unwrap();
        name.clone_into(&mut self.nodes[id].name);
    }

    fn delete(&mut self, entry: Id) {
        self.end_links(entry);
        for id in self.existing_within(&self.path(entry)) {
            self.nodes[id].deleted = Some(self.step);
            self.note_deletion(id);
        }
    }

    fn path(&self, id: Id) -> String {
        let Node { folder, name, .. } = &self.nodes[id];
        if id == 0 { String::new() } else { format!("{}/{name}", self.path(*folder)) }
    }

    fn size(&self, id: Id) -> u64 {
        self.nodes[id].versions.last().map_or(0, |(_, size)| *size)
    }

    /// Returns a node and the folders above it.
    fn lineage(&self, id: Id) -> impl Iterator<Item = Id> {
        std::iter::successors(Some(id), |&id| (id != 0).then_some(self.nodes[id].folder))
    }

    /// Returns a node and its content, deleted or not.
    fn subtree(&self, root: Id) -> Vec<Id> {
        self.all().filter(|&id| self.lineage(id).any(|above| above == root)).collect()
    }

    fn all(&self) -> impl Iterator<Item = Id> {
        (0..self.nodes.len()).filter(|&id| !self.nodes[id].is_purged)
    }

    fn existing(&self) -> Vec<Id> {
        self.all().filter(|&id| self.nodes[id].deleted.is_none()).collect()
    }

    fn deleted(&self) -> Vec<Id> {
        self.all().filter(|&id| self.nodes[id].deleted.is_some()).collect()
    }

    /// Returns the existing nodes of a subtree, each folder before its content.
    fn existing_within(&self, path: &str) -> Vec<Id> {
        let mut ids = self.existing();
        ids.retain(|&id| is_within(&self.path(id), path));
        ids.sort_by_cached_key(|&id| self.path(id));
        ids
    }

    fn find(&self, path: &str) -> Option<Id> {
        self.existing().into_iter().find(|&id| self.path(id) == path)
    }

    /// Returns the node that a path means below `/versions`: the one that exists, or else the last
    /// to be deleted among those with the fewest deleted folders above them.
    fn named(&self, path: &str) -> Option<Id> {
        self.all().filter(|&id| self.path(id) == path).max_by_key(|&id| {
            let existing = self.lineage(id).filter(|&above| self.nodes[above].deleted.is_none());
            (existing.count(), self.nodes[id].deleted)
        })
    }
}

fn is_within(path: &str, folder: &str) -> bool {
    format!("{path}/").starts_with(&format!("{folder}/"))
}

/// Returns the number and the size of an item of the history, if it is a version of a file.
fn file_version(item: &Value) -> Option<(u64, u64)> {
    item["version"].as_u64().zip(item["size"].as_u64()).filter(|_| item["kind"] == "file")
}

/// Returns the paths in a WebDAV listing of the folder `root`, whose URL is `prefix`.
fn listed(listing: &str, prefix: &str, root: &str) -> BTreeSet<String> {
    let document = roxmltree::Document::parse(listing).unwrap();
    let urls = document.descendants().filter(|node| node.has_tag_name(("DAV:", "href")));
    let path = |url: &str| {
        let url = url.replacen(prefix, root, 1);
        percent_encoding::percent_decode_str(url.trim_end_matches('/')).decode_utf8_lossy().into()
    };
    urls.map(|url| path(url.text().unwrap())).collect()
}
