//! The model's restores.

use super::{Id, Model, is_within};

impl Model {
    pub(super) async fn restore_version(&mut self) {
        let files: Vec<_> = self.all().filter(|&id| !self.nodes[id].versions.is_empty()).collect();
        let Some(file) = self.random.choice(files) else { return };
        let (version, size) = *self.random.choice(&self.nodes[file].versions).unwrap();
        // Restoring the current content adds no version if the clock has not moved.
        if self.nodes[file].deleted.is_none() && size == self.size(file) {
            return;
        }

        self.restore(&format!("version={version}"), &[(file, size)]).await;
    }

    pub(super) async fn undo_deletion(&mut self) {
        let Some(id) = self.random.choice(self.deleted()) else { return };
        let id = self.named(&self.path(id)).unwrap();

        if self.nodes[id].deleted.is_some() {
            self.restore("", &self.deleted_with(id)).await;
        }
    }

    /// Restores a deleted node by the record of its deletion, or all that a folder above it had.
    pub(super) async fn restore_deletion(&mut self) {
        let Some(id) = self.random.choice(self.deleted()) else { return };
        let query = format!("version={}", self.nodes[id].deletion);
        let folder = self.random.choice(self.lineage(id).collect::<Vec<_>>()).unwrap();
        let step = self.nodes[id].deleted.unwrap();

        // The request would mean the node itself if the folder has got the node's former path.
        let past = self.past.get(&step).filter(|past| {
            folder != id && past.contains_key(&folder) && past[&id].0 != self.path(folder)
        });
        let Some(past) = past else { return self.restore(&query, &self.deleted_with(id)).await };

        let mut content = self.subtree(folder);
        content.retain(|&id| {
            let deleted = self.nodes[id].deleted;
            let was_inside =
                past.get(&id).is_some_and(|(path, _)| is_within(path, &past[&folder].0));
            id != folder && (deleted == Some(step) || deleted > Some(step) && was_inside)
        });
        content.sort_by_cached_key(|&id| (self.path(id), self.nodes[id].deleted));

        let plan: Vec<_> =
            [folder].into_iter().chain(content).map(|id| (id, past[&id].1)).collect();
        self.restore(&query, &plan).await;
    }

    /// Returns a deleted node and the content that was deleted with it, each with its size.
    fn deleted_with(&self, root: Id) -> Vec<(Id, u64)> {
        let mut ids = self.subtree(root);
        ids.retain(|&id| self.nodes[id].deleted == self.nodes[root].deleted);
        ids.sort_by_cached_key(|&id| self.path(id));
        ids.into_iter().map(|id| (id, self.size(id))).collect()
    }

    /// Restores the first node of `plan`, which must bring back the others, each with its size.
    async fn restore(&mut self, query: &str, plan: &[(Id, u64)]) {
        let (subject, _) = plan[0];
        let mut line = format!("POST /versions{}?{query}", self.path(subject));
        let before = self.nodes.clone();
        self.free_name(subject);

        let mut publishes = false;
        for &(id, size) in plan {
            let node = &self.nodes[id];
            let is_taken = self.nodes[node.folder].deleted.is_none() && self.is_name_taken(id);
            if id == subject || !node.is_file || !is_taken {
                publishes |= self.revive(id, size);
            }
        }

        if publishes {
            assert_eq!(self.device.status(&line).await, 409, "step {}: {line}", self.step);
            if self.random.bool() {
                self.nodes = before;
                return self.written.clear();
            }
            line += "&publish=true";
        }
        assert_eq!(self.device.json(&line).await["path"], self.path(subject), "{line}");
    }

    /// Brings back a node and its deleted folders. Returns whether a link shows something new.
    fn revive(&mut self, id: Id, size: u64) -> bool {
        let folder = self.nodes[id].folder;
        let mut publishes = self.would_publish(id, size);
        publishes |= self.nodes[folder].deleted.is_some() && self.revive(folder, 0);

        if self.nodes[id].deleted.is_some() && self.is_name_taken(id) {
            self.rename_to_conflict_copy(id);
        }

        self.nodes[id].deleted = None;
        if self.nodes[id].is_file {
            self.written.push((id, size));
        }
        publishes
    }

    /// Renames the folder that has taken the name of a deleted one, unless a link reaches into it.
    fn free_name(&mut self, id: Id) {
        let path = self.path(id);
        let Some(namesake) = self.find(&path).filter(|&other| other != id) else { return };
        let [old, new] = [&self.nodes[id], &self.nodes[namesake]];
        let mut links = self.links.iter().map(|link| self.path(link.folder));
        let is_shared = links.any(|link| is_within(&link, &path) || is_within(&path, &link));
        if old.is_file || new.is_file || old.folder != new.folder || is_shared {
            return;
        }

        for moved in self.existing_within(&path) {
            if self.nodes[moved].is_file {
                self.written.push((moved, self.size(moved)));
            }
        }
        self.rename_to_conflict_copy(namesake);
    }

    fn rename_to_conflict_copy(&mut self, id: Id) {
        let path = self.path(id);
        let mut suffixes = (1..=100).map(|number| format!(" (conflict {number})"));
        let suffix = suffixes.find(|suffix| self.find(&format!("{path}{suffix}")).is_none());
        self.nodes[id].name += &suffix.unwrap();
    }

    fn is_name_taken(&self, id: Id) -> bool {
        self.find(&self.path(id)).is_some_and(|occupant| occupant != id)
    }
}
