//! Follows the slots of a Redis Cluster.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use redis::cluster_routing::Slot;
use redis::{ConnectionAddr, Value, from_redis_value_ref};

use super::endpoint::{Cause, ConnectError};
use super::node::Node;
use super::topology::{Discovery, Routes};

/// Redirections and outages show most changes. This finds the others before a rare call runs into them.
const INTERVAL: Duration = Duration::from_secs(10);

/// Ranges of slots with their primaries.
type Ranges = Vec<(RangeInclusive<u16>, ConnectionAddr)>;

pub(super) async fn follow(discovery: &Discovery) {
    let seeds = discovery.start_directories();
    let mut current = Ranges::new();

    for round in 0_usize.. {
        // The nodes of the URL may have left the cluster, so the primaries take turns to be asked, too.
        let mut nodes = seeds.clone();
        let primaries = discovery.primaries();
        nodes.extend(round.checked_rem(primaries.len()).map(|index| primaries[index].clone()));
        drop(primaries);

        match first_answer(discovery, nodes).await {
            Ok(ranges) => {
                if ranges != current {
                    discovery.publish(routes(discovery, &ranges));
                }
                discovery.retain(ranges.iter().map(|(_, address)| address));
                current = ranges;
            }
            Err(errors) => discovery.fail(errors),
        }
        discovery.pause(INTERVAL).await;
    }
}

/// Returns the node that a `MOVED` or `ASK` error names.
pub(super) fn redirection(
    error: &redis::RedisError,
    asked: &ConnectionAddr,
) -> Option<ConnectionAddr> {
    let (address, _) = error.redirect_node()?;
    let (host, port) = address.rsplit_once(':')?;
    Some(resolve(host, port.parse().ok()?, asked))
}

async fn first_answer(
    discovery: &Discovery,
    nodes: Vec<Node>,
) -> Result<Ranges, Vec<ConnectError>> {
    let mut answers: FuturesUnordered<_> = nodes.iter().map(|node| ask(discovery, node)).collect();
    let mut errors = Vec::new();

    while let Some(answer) = answers.next().await {
        match answer {
            Ok(ranges) => return Ok(ranges),
            Err(error) => errors.push(error),
        }
    }
    Err(errors)
}

async fn ask(discovery: &Discovery, node: &Node) -> Result<Ranges, ConnectError> {
    let mut command = redis::cmd("CLUSTER");
    command.arg("SLOTS");
    let reply = discovery.ask(node, command).await?;

    let entries = reply.as_sequence().unwrap_or_default();
    let mut ranges: Ranges =
        entries.iter().filter_map(|it| read_range(it, node.address())).collect();
    if ranges.is_empty() {
        return Err(
            ConnectError::new(Cause::Refusal, "the cluster has no slots").at(node.address())
        );
    }
    ranges.sort_by_key(|(slots, _)| *slots.start());
    Ok(ranges)
}

fn read_range(
    entry: &Value,
    asked: &ConnectionAddr,
) -> Option<(RangeInclusive<u16>, ConnectionAddr)> {
    let [first, last, primary, ..] = entry.as_sequence()? else { return None };
    let [host, port, ..] = primary.as_sequence()? else { return None };
    let number = |value| from_redis_value_ref::<u16>(value).ok();

    let host: Option<String> = from_redis_value_ref(host).ok()?;
    let address = resolve(&host.unwrap_or_default(), number(port)?, asked);
    Some((number(first)?..=number(last)?, address))
}

/// A node without a host has the same one as the node that was asked.
fn resolve(host: &str, port: u16, asked: &ConnectionAddr) -> ConnectionAddr {
    match asked {
        ConnectionAddr::Tcp(same, _) if host.is_empty() => ConnectionAddr::Tcp(same.clone(), port),
        _ => ConnectionAddr::Tcp(host.to_owned(), port),
    }
}

fn routes(discovery: &Discovery, ranges: &Ranges) -> Routes {
    let mut nodes = HashMap::new();
    for (slots, address) in ranges {
        let node = discovery.node_at(address);
        nodes.extend(slots.clone().filter_map(Slot::new).map(|slot| (slot, node.clone())));
    }
    Routes::Cluster(nodes)
}
