//! Hinted handoff: a coordinator records the keys that a replica has missed, and sends their
//! records when the replica is back.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use common::Error;
use tokio::time::sleep;
use voussoir::quorum::Clock;

use crate::db::{PAGE, PAGE_BYTES};
use crate::message::Task;
use crate::node::Node;
use crate::topology::NodeId;

/// How often a node polls for hints to hand over.
const INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    /// Runs forever. Whenever the node `to` is up, sends it the records that it has missed.
    pub(crate) async fn hand_over_hints(&self, to: &NodeId) {
        loop {
            sleep(INTERVAL).await;
            self.hints.lock().expire(Clock::system().now());

            if self.links.is_up(to)
                && let Err(error) = self.send_hints(to).await
            {
                tracing::debug!(%error, node = to, "cannot hand over the hints");
            }
        }
    }

    /// Sends the node `to` the records that it has missed according to our hints, one page at a
    /// time. Each key is sent once, however often it was written.
    async fn send_hints(&self, to: &NodeId) -> Result<(), Error> {
        let copy = |(id, key): (u64, &Bytes)| (id, key.clone());
        let hints: Vec<_> =
            self.hints.lock().pending(Clock::system().now(), to).map(copy).collect();

        let mut seen = HashSet::new();
        let mut page = Vec::new();
        let mut bytes = 0;
        for (index, (id, key)) in hints.iter().enumerate() {
            if seen.insert(key)
                && let Some(record) = self.store.disk.get(key)?
            {
                bytes += key.len() + record.size();
                page.push((key.clone(), record));
            }

            if bytes >= PAGE_BYTES || page.len() == PAGE || index + 1 == hints.len() {
                let count = page.len() as u64;
                self.ask(&self.topology(), to, Task::HandOver(std::mem::take(&mut page))).await?;
                self.metrics.repairs.inc_by(count);
                self.hints.lock().acknowledge(to, *id);
                bytes = 0;
            }
        }
        Ok(())
    }
}
