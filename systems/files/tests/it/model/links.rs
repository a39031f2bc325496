//! The model's share links, each of which remembers what it has shown.

use std::collections::BTreeSet;

use super::{Id, Model};

pub(super) struct Link {
    pub(super) folder: Id,
    pub(super) url: String,
    /// The numbers of the versions that a visitor could download.
    shown: BTreeSet<u64>,
    /// The nodes that it reached when they were last deleted.
    saw_deleted: BTreeSet<Id>,
}

impl Link {
    /// Makes the link count as new, as the migration does.
    pub(super) fn forget(&mut self) {
        self.shown.clear();
        self.saw_deleted.clear();
    }
}

impl Model {
    /// Shares a folder, or ends its link.
    pub(super) async fn toggle_link(&mut self, folder: Id) {
        let path = self.path(folder);
        if let Some(index) = self.links.iter().position(|link| link.folder == folder) {
            self.device.ok(&format!("DELETE /shares{path}")).await;
            self.links.remove(index);
        } else if !self.nodes[folder].is_file {
            let url = self.device.share(&path).await;
            let (shown, saw_deleted) = Default::default();
            self.links.push(Link { folder, url, shown, saw_deleted });
        }
    }

    pub(super) fn end_links(&mut self, root: Id) {
        let subtree = self.subtree(root);
        self.links.retain(|link| !subtree.contains(&link.folder));
    }

    pub(super) fn note_shown(&mut self) {
        for id in self.existing() {
            let lineage: Vec<_> = self.lineage(id).collect();
            for link in self.links.iter_mut().filter(|link| lineage.contains(&link.folder)) {
                link.shown.extend(self.nodes[id].versions.last().map(|(number, _)| *number));
            }
        }
    }

    pub(super) fn note_deletion(&mut self, id: Id) {
        let lineage: Vec<_> = self.lineage(id).collect();
        for link in &mut self.links {
            if lineage.contains(&link.folder) {
                link.saw_deleted.insert(id);
            } else {
                link.saw_deleted.remove(&id);
            }
        }
    }

    /// Returns whether a link would show something new if a node were restored with this size.
    pub(super) fn would_publish(&self, id: Id, size: u64) -> bool {
        let node = &self.nodes[id];
        let reaches = |link: &&Link| self.lineage(id).any(|above| above == link.folder);

        self.links.iter().filter(reaches).any(|link| {
            let is_shown =
                |version: &(u64, u64)| version.1 == size && link.shown.contains(&version.0);
            let is_new_content = node.is_file && !node.versions.iter().any(is_shown);
            is_new_content || node.deleted.is_some() && !link.saw_deleted.contains(&id)
        })
    }
}
