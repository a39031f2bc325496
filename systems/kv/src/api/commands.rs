//! The Redis commands that a store without consensus can offer, and a few commands that only this
//! store has, such as `VGET`.

mod arguments;
mod many;
mod pattern;
mod scan;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use common::resp::Reply;

use super::shares::{MAX_COST, READ_COST, Share};
use crate::error::{Outcome, invalid};
use crate::message::{Consistency, Status, Write};
use crate::node::Node;
use crate::record::{Item, Record};
use arguments::{expiry, limited, number};
pub(crate) use arguments::{level, needs_consensus};

/// The commands that the store accepts, including those that the session handles.
const SUPPORTED: &str = "CLIENT COMMAND CONFIG CONSISTENCY DBSIZE DEL ECHO EXISTS EXPIRETIME GET \
    GETRANGE HELLO INFO MGET MSET PEXPIRETIME PING PSETEX PTTL QUIT REPAIR SCAN SELECT SET SETEX \
    STRLEN TIME TTL TYPE UNLINK VGET VSET";

/// The commands that are rejected because they must read and write in one atomic step. That would
/// need consensus, since two nodes can run commands on the same key concurrently.
const NEED_CONSENSUS: &str = "APPEND BITFIELD COPY DECR DECRBY EVAL EVALSHA EXPIRE EXPIREAT FCALL \
    GETDEL GETEX GETSET INCR INCRBY INCRBYFLOAT MSETNX PERSIST PEXPIRE PEXPIREAT RENAME RENAMENX \
    SETBIT SETNX SETRANGE UNWATCH WATCH";

/// A command and its arguments.
#[derive(Clone, Debug)]
pub(crate) struct Command {
    /// The name of the command, in uppercase.
    pub(crate) name: String,
    pub(crate) arguments: Vec<Bytes>,
    /// The consistency that a `CONSISTENCY level` prefix has set for this command alone.
    consistency: Option<Consistency>,
}

impl Command {
    /// Creates a command from a request. If the request starts with `CONSISTENCY level` and
    /// continues with a command, that level applies to this one command.
    pub(crate) fn new(mut request: Vec<Bytes>) -> Self {
        let mut consistency = None;
        let is_prefix = request[0].eq_ignore_ascii_case(b"CONSISTENCY");
        if is_prefix && request.len() > 2 && level(&request[2]).is_none() {
            consistency = level(&request[1]).map(|both| Consistency { read: both, write: both });
            request.drain(..if consistency.is_some() { 2 } else { 0 });
        }

        let name = String::from_utf8_lossy(&request.remove(0)).to_uppercase();
        Self { name, arguments: request, consistency }
    }

    /// Returns the keys that the command reads or writes, and whether it writes. Returns `None` if
    /// the command must not run concurrently with other commands from the same connection.
    pub(crate) fn keys(&self) -> Option<(&[Bytes], bool)> {
        match &*self.name {
            "GET" | "GETRANGE" | "STRLEN" | "TYPE" | "TTL" | "PTTL" | "EXPIRETIME"
            | "PEXPIRETIME" => Some((self.arguments.get(..1)?, false)),
            "EXISTS" => Some((&self.arguments, false)),
            "SET" | "SETEX" | "PSETEX" | "VSET" => Some((self.arguments.get(..1)?, true)),
            "DEL" | "UNLINK" => Some((&self.arguments, true)),
            "PING" | "ECHO" => Some((&[], false)),
            // All other commands run one at a time. That includes `MGET` and `VGET`, whose replies
            // can be so large that a concurrent batch of them could exhaust the memory.
            _ => None,
        }
    }

    /// Returns how many units of its client's concurrency limit (`Share`) the command occupies
    /// while it runs.
    pub(crate) fn cost(&self) -> u32 {
        let count = |keys: usize| keys.clamp(1, MAX_COST as usize) as u32;
        let cost = match (&*self.name, self.keys()) {
            ("SCAN" | "DBSIZE", _) => MAX_COST,
            ("MGET" | "VGET" | "REPAIR", _) => READ_COST * count(self.arguments.len()),
            ("MSET", _) => count(self.arguments.len() / 2),
            (_, Some((keys, false))) => READ_COST * count(keys.len()),
            (_, Some((keys, true))) => count(keys.len()),
            (_, None) => 1,
        };
        cost.min(MAX_COST)
    }

    /// Runs the command, and records it in the metrics.
    pub(crate) async fn run(
        &self,
        node: &Arc<Node>,
        share: &Share,
        levels: Consistency,
    ) -> Outcome<Reply> {
        let start = Instant::now();
        let result = self.result(node, share, self.consistency.unwrap_or(levels)).await;

        node.metrics.on_command(start.elapsed(), result.as_ref().err());
        result
    }

    async fn result(&self, node: &Arc<Node>, share: &Share, levels: Consistency) -> Outcome<Reply> {
        let name = &*self.name;
        let now = node.time.now();
        let bulk = |value: Option<Bytes>| value.map_or(Reply::Null, Reply::Bulk);
        let get = |key| async move { Outcome::Ok(share.read(node, key, levels).await?.value(now)) };
        let write =
            |key, write| async move { node.write(key, write, levels).await.map(|_| Reply::OK) };
        let set = |value, options: &[Bytes]| {
            Outcome::Ok(Write::Set {
                value: limited("value", value)?,
                expires: expiry(options, now)?,
            })
        };

        let unknown = || invalid(format!("unknown command '{name:.64}', or wrong arguments"));
        if !SUPPORTED.split(' ').any(|it| it == name) {
            let is_atomic = NEED_CONSENSUS.split(' ').any(|it| it == name);
            return Err(if is_atomic { needs_consensus(name) } else { unknown() });
        }

        Ok(match (name, &*self.arguments) {
            ("GET", [key]) => bulk(get(key).await?),
            ("GETRANGE", [key, first, last]) => {
                part(&get(key).await?.unwrap_or_default(), number(first)?, number(last)?)
            }
            ("STRLEN", [key]) => Reply::count(get(key).await?.unwrap_or_default().len()),
            ("TYPE", [key]) => Reply::Simple(get(key).await?.map_or("none", |_| "string")),
            ("TTL" | "PTTL" | "EXPIRETIME" | "PEXPIRETIME", [key]) => {
                lifetime(name, &share.read(node, key, levels).await?, now)
            }
            ("MGET", keys @ [_, ..]) => {
                let values = many::read(node, share, keys, levels, |value| value).await?;
                Reply::Array(values.into_iter().map(bulk).collect())
            }
            ("EXISTS", keys @ [_, ..]) => {
                let values = many::read(node, share, keys, levels, |_| Bytes::new()).await?;
                Reply::count(values.iter().flatten().count())
            }
            ("SET", [key, value, options @ ..]) => write(key, set(value, options)?).await?,
            ("SETEX" | "PSETEX", [key, time, value]) => {
                let unit = if name == "SETEX" { "EX" } else { "PX" };
                write(key, set(value, &[unit.into(), time.clone()])?).await?
            }
            ("MSET", pairs @ [_, ..]) if pairs.len() % 2 == 0 => {
                let writes = pairs.chunks(2).map(|pair| Ok((pair[0].clone(), set(&pair[1], &[])?)));
                many::write(node, writes.collect::<Outcome<_>>()?, levels).await?;
                Reply::OK
            }
            ("DEL" | "UNLINK" | "REPAIR", keys @ [_, ..]) => {
                let write = if name == "REPAIR" { Write::Repair } else { Write::Delete };
                let writes = keys.iter().map(|key| (key.clone(), write.clone())).collect();
                Reply::count(many::write(node, writes, levels).await?)
            }
            ("VGET", [key]) => {
                let Record(set) = share.read(node, key, levels).await?;
                let values = set.values().filter_map(|item| item.value(now)).map(Reply::Bulk);
                Reply::Array([Reply::text(set.context())].into_iter().chain(values).collect())
            }
            ("VSET", [key, value, token]) => {
                let seen = String::from_utf8_lossy(&limited("token", token)?).parse();
                let seen = seen.map_err(|error| invalid(format!("invalid token: {error}")))?;
                write(key, Write::Replace { value: limited("value", value)?, seen }).await?
            }
            ("SCAN", [cursor, options @ ..]) => scan::scan(node, cursor, options).await?,
            ("DBSIZE", []) => scan::count(node).await?,
            ("TIME", []) => {
                Reply::Array([now / 1000, now % 1000 * 1000].iter().map(Reply::text).collect())
            }
            ("PING", []) => Reply::Simple("PONG"),
            ("PING" | "ECHO", [text]) => Reply::Bulk(text.clone()),
            ("INFO", _) => Reply::text(&info(node)),
            ("COMMAND", [list]) if list.eq_ignore_ascii_case(b"LIST") => Reply::Array(
                SUPPORTED.split(' ').map(|name| Reply::text(&name.to_lowercase())).collect(),
            ),
            ("COMMAND", _) => Reply::Array(Vec::new()),
            // Accept `CLIENT SETNAME` and `CLIENT SETINFO`, which client libraries send when they
            // connect. Reject subcommands such as `TRACKING`, which must not appear to work.
            ("CLIENT", [what, ..]) if what.to_ascii_uppercase().starts_with(b"SET") => Reply::OK,
            ("CONFIG", [get, name]) if get.eq_ignore_ascii_case(b"GET") => match &**name {
                b"save" => Reply::Map(vec![("save", Reply::text(""))]),
                b"appendonly" => Reply::Map(vec![("appendonly", Reply::text("yes"))]),
                _ => Reply::Map(Vec::new()),
            },
            _ => return Err(unknown()),
        })
    }
}

/// Handles `TTL`, `PTTL`, `EXPIRETIME`, and `PEXPIRETIME`. The reply is -2 if the key does not
/// exist, and -1 if it never expires.
fn lifetime(command: &str, record: &Record, now: u64) -> Reply {
    let start = if command.ends_with("TTL") { now } else { 0 };
    let unit = if command.starts_with('P') { 1 } else { 1000 };

    Reply::Integer(match record.value(now).and(record.latest()).map(Item::expires) {
        None => -2,
        Some(0) => -1,
        Some(expires) => ((expires - start + unit / 2) / unit).cast_signed(),
    })
}

/// Handles `GETRANGE`. Negative positions count from the end.
fn part(value: &Bytes, first: isize, last: isize) -> Reply {
    let index = |at| usize::try_from(at).unwrap_or(value.len().saturating_add_signed(at));
    let end = (index(last) + 1).min(value.len());
    Reply::Bulk(value.slice(index(first).min(end)..end))
}

fn info(node: &Node) -> String {
    let Status { cluster, keys, recovering, repairs, commands, down, .. } = node.status();
    format!(
        "# Server\r\nredis_version:7.0.0\r\nredis_mode:standalone\r\nloading:0\r\n\
         # Cluster\r\ncluster_id:{}\r\nrecovering:{recovering}\r\n\
         repairs:{repairs}\r\nnodes_down:{}\r\n\
         # Stats\r\ntotal_commands_processed:{commands}\r\n# Keyspace\r\ndb0:keys={keys}\r\n",
        cluster.unwrap_or_default(),
        down.len()
    )
}
