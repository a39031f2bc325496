//! The commands that fan out to all nodes: `SCAN` and `DBSIZE`.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use common::resp::Reply;
use futures_util::future::join_all;

use super::arguments::number;
use super::pattern::matches;
use crate::error::{Outcome, invalid, unavailable};
use crate::message::{Response, Task};
use crate::node::Node;
use crate::topology::{REPLICAS, Topology};

/// Handles `SCAN`, which returns keys in ring order. The cursor is a position on the ring.
pub(super) async fn scan(node: &Node, cursor: &[u8], options: &[Bytes]) -> Outcome<Reply> {
    let from = number(cursor)?;
    let mut limit = 10;
    let mut pattern = &b"*"[..];

    for option in options.chunks(2) {
        match (&*option[0].to_ascii_uppercase(), option.get(1)) {
            (b"COUNT", Some(count)) => limit = number::<usize>(count)?.clamp(1, 10_000),
            (b"MATCH", Some(text)) if text.len() <= 256 => pattern = text,
            _ => {
                return Err(invalid("syntax error: expected COUNT, or MATCH with up to 256 bytes"));
            }
        }
    }

    let mut found = BTreeSet::new();
    let mut next = None;
    for answer in node.with_topology(|all| ask_all(node, all, Task::Keys { from, limit })).await? {
        if let Response::Keys(keys, after) = answer {
            found.extend(keys);
            next = [next, after].into_iter().flatten().min();
        }
    }

    found.retain(|(at, key)| next.is_none_or(|next| *at < next) && matches(pattern, key));
    let keys = found.into_iter().map(|(_, key)| Reply::Bulk(key)).collect();
    Ok(Reply::Array(vec![Reply::text(&next.unwrap_or(0_u64)), Reply::Array(keys)]))
}

/// Handles `DBSIZE` by estimating the number of keys from the number of copies that the nodes hold.
pub(super) async fn count(node: &Node) -> Outcome<Reply> {
    let answers = node.with_topology(|all| ask_all(node, all, Task::Status)).await?;
    let keys = |answer: &_| if let Response::Status(status) = answer { status.keys } else { 0 };
    let copies = answers.iter().map(keys).sum::<usize>() * node.topology().nodes.len();
    Ok(Reply::count(copies.div_ceil(answers.len().max(1) * usize::from(REPLICAS))))
}

/// Sends a task to all nodes, and returns their responses. Fails if more than one node does not
/// answer, because those nodes could hold the only two copies of a key.
async fn ask_all(node: &Node, topology: Arc<Topology>, task: Task) -> Outcome<Vec<Response>> {
    let _running = node.admit().await?;

    let (up, mut missing): (Vec<_>, Vec<_>) =
        topology.nodes.iter().cloned().partition(|to| node.links.is_up(to));
    let answers = join_all(up.iter().map(|to| node.ask(&topology, to, task.clone()))).await;
    missing.extend(up.into_iter().zip(&answers).filter_map(|(to, it)| it.is_err().then_some(to)));

    if missing.len() > 1 {
        return Err(unavailable(format!("keys may be missing without {}", missing.join(", "))));
    }
    Ok(answers.into_iter().flatten().collect())
}
