//! The commands of Redis that a store without consensus can offer, and a few of its own.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::future::join_all;
use service::resp::Reply;
use voussoir::quorum::ConsistencyLevel::{self, All, One, Quorum, Two};
use voussoir::quorum::DvvSet;
use wildmatch::WildMatch;

use crate::clients::in_order;
use crate::item::Record;
use crate::message::{Consistency, Failure, Outcome, Request, Response, Status, Write};
use crate::node::{Node, millis};

/// Commands that read and write in one step, which two nodes could do at the same time.
const NEED_CONSENSUS: &str = "APPEND BITFIELD DECR DECRBY DISCARD EVAL EVALSHA EXEC EXPIRE FCALL GETDEL \
    GETEX GETSET INCR INCRBY INCRBYFLOAT MSETNX MULTI PERSIST PEXPIRE RENAME RENAMENX SETBIT SETNX SETRANGE \
    UNWATCH WATCH";

/// The settings of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Session {
    pub(crate) resp3: bool,
    pub(crate) consistency: Consistency,
}

/// A command and its arguments.
#[derive(Clone, Debug)]
pub(crate) struct Command {
    /// In capital letters.
    pub(crate) name: String,
    pub(crate) arguments: Vec<Bytes>,
    /// For this command only.
    consistency: Option<Consistency>,
}

impl Command {
    /// Creates a command from a request. The prefix `CONSISTENCY level` applies to one command.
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

    /// Returns the keys that the command reads or writes, and whether it writes. Returns `None` if the
    /// command must run alone.
    pub(crate) fn keys(&self) -> Option<(&[Bytes], bool)> {
        match &*self.name {
            "GET" | "EXISTS" | "MGET" | "VGET" => Some((&self.arguments, false)),
            "SET" | "VSET" => Some((self.arguments.get(..1)?, true)),
            "DEL" => Some((&self.arguments, true)),
            "PING" | "ECHO" => Some((&[], false)),
            _ => None,
        }
    }

    /// Runs a command that changes the connection. Returns `None` for other commands.
    pub(crate) fn configure(&self, session: &mut Session) -> Option<Reply> {
        match &*self.name {
            "HELLO" => {
                session.resp3 = match self.arguments.first().map(|version| &**version) {
                    None => session.resp3,
                    Some(b"2") => false,
                    Some(b"3") => true,
                    Some(_) => return Some(Reply::Error("NOPROTO expected version 2 or 3".into())),
                };
                Some(Reply::Map(vec![
                    ("server", Reply::text("voussoir-kv")),
                    ("version", Reply::text(env!("CARGO_PKG_VERSION"))),
                    ("proto", Reply::Integer(if session.resp3 { 3 } else { 2 })),
                ]))
            }
            "CONSISTENCY" => {
                let levels: Option<Vec<_>> =
                    self.arguments.iter().map(|name| level(name)).collect();
                session.consistency = match levels.as_deref() {
                    Some([]) => session.consistency,
                    Some([both]) => Consistency { read: *both, write: *both },
                    Some([read, write]) => Consistency { read: *read, write: *write },
                    _ => return Some(Reply::Error("ERR expected ONE, TWO, QUORUM, or ALL".into())),
                };
                let Consistency { read, write } = session.consistency;
                Some(Reply::Array(vec![Reply::text(&read), Reply::text(&write)]))
            }
            _ => None,
        }
    }

    /// Runs the command.
    pub(crate) async fn run(&self, node: &Arc<Node>, session: Session) -> Reply {
        let _running = node.running.acquire().await;
        node.commands.fetch_add(1, Ordering::Relaxed);
        let consistency = self.consistency.unwrap_or(session.consistency);
        self.result(node, consistency)
            .await
            .unwrap_or_else(|failure| Reply::Error(failure.to_string()))
    }

    async fn result(&self, node: &Arc<Node>, consistency: Consistency) -> Outcome<Reply> {
        let deletion = Write { value: None, expires: 0, context: None, consistency };
        let write = |value: &Bytes| Write { value: Some(value.clone()), ..deletion.clone() };
        let value = |value: Option<Bytes>| value.map_or(Reply::Null, Reply::Bulk);
        let values = async || {
            let values = self.arguments.iter().map(|key| get(node, key, consistency));
            in_order(values.collect()).try_collect::<Vec<_>>().await
        };
        Ok(match (&*self.name, &*self.arguments) {
            ("GET", [key]) => value(get(node, key, consistency).await?),
            ("MGET", [_, ..]) => Reply::Array(values().await?.into_iter().map(value).collect()),
            ("EXISTS", [_, ..]) => Reply::count(values().await?.iter().flatten().count()),
            ("SET", [key, value, options @ ..]) => {
                let expires = expiry(options)?;
                node.write(key.clone(), Write { expires, ..write(value) }).await?;
                Reply::OK
            }
            ("DEL", keys @ [_, ..]) => {
                let keys = BTreeSet::from_iter(keys).into_iter();
                let deleted = keys.map(|key| node.write(key.clone(), deletion.clone()));
                let deleted: Vec<_> = in_order(deleted.collect()).try_collect().await?;
                Reply::count(deleted.into_iter().filter(|existed| *existed).count())
            }
            ("VGET", [key]) => {
                let record = node.read(key.clone(), consistency).await?;
                let record = record.unwrap_or_else(|| Record(DvvSet::new()));
                let (now, token) = (millis(), Reply::text(record.0.context()));
                let values = record.0.values().filter_map(|item| item.value(now)).map(Reply::Bulk);
                Reply::Array([token].into_iter().chain(values).collect())
            }
            ("VSET", [key, value, token]) => {
                let token = String::from_utf8_lossy(token).parse();
                let context =
                    Some(token.map_err(|error| invalid(format!("invalid token: {error}")))?);
                node.write(key.clone(), Write { context, ..write(value) }).await?;
                Reply::OK
            }
            ("SCAN", [cursor, options @ ..]) => scan(node, cursor, options).await?,
            ("PING", []) => Reply::Simple("PONG"),
            ("PING" | "ECHO", [text]) => Reply::Bulk(text.clone()),
            ("INFO", _) => Reply::text(&info(node)),
            ("COMMAND", _) => Reply::Array(Vec::new()),
            ("CLIENT" | "SELECT" | "QUIT", _) => Reply::OK,
            ("CONFIG", [get, name]) if get.eq_ignore_ascii_case(b"GET") => match &**name {
                b"save" => Reply::Map(vec![("save", Reply::text(""))]),
                b"appendonly" => Reply::Map(vec![("appendonly", Reply::text("yes"))]),
                _ => Reply::Map(Vec::new()),
            },
            (name, _) if NEED_CONSENSUS.split(' ').any(|other| other == name) => {
                return Err(needs_consensus(name));
            }
            (name, _) if self.keys().is_some() => {
                return Err(invalid(format!("wrong number of arguments for '{name}'")));
            }
            (name, _) => return Err(invalid(format!("unknown command '{name}'"))),
        })
    }
}

/// Parses a level that does not depend on zones.
fn level(name: &[u8]) -> Option<ConsistencyLevel> {
    let level = std::str::from_utf8(name).ok()?.parse().ok()?;
    matches!(level, One | Two | Quorum | All).then_some(level)
}

fn invalid(problem: impl Into<String>) -> Failure {
    Failure::Invalid(problem.into())
}

fn needs_consensus(what: &str) -> Failure {
    invalid(format!(
        "{what} needs consensus: it reads and writes in one step, and another node could write in between. \
         Use VGET and VSET, which keep both values"
    ))
}

async fn get(node: &Arc<Node>, key: &Bytes, consistency: Consistency) -> Outcome<Option<Bytes>> {
    let record = node.read(key.clone(), consistency).await?;
    Ok(record.and_then(|record| record.value(millis())))
}

/// Returns when a value expires, in milliseconds since 1970, or 0 for never.
fn expiry(options: &[Bytes]) -> Outcome<u64> {
    let options = options.iter().map(|option| String::from_utf8_lossy(option).to_uppercase());
    let options: Vec<_> = options.collect();
    let (unit, number) = match &options[..] {
        [] => return Ok(0),
        [unit, number] if unit == "EX" => (1000, number),
        [unit, number] if unit == "PX" => (1, number),
        other => return Err(needs_consensus(&format!("SET with {}", other.join(" ")))),
    };
    let number: NonZeroU64 = number.parse().map_err(|_| invalid("invalid expire time"))?;
    Ok(number.get().saturating_mul(unit).saturating_add(millis()))
}

/// Returns the next keys in the order of the ring. The cursor is a position.
async fn scan(node: &Arc<Node>, cursor: &[u8], options: &[Bytes]) -> Outcome<Reply> {
    let from = String::from_utf8_lossy(cursor).parse().map_err(|_| invalid("invalid cursor"))?;
    let (mut limit, mut pattern) = (10, None);
    for option in options.chunks(2) {
        let value = option.get(1).map(|value| String::from_utf8_lossy(value).into_owned());
        match (option[0].to_ascii_uppercase().as_slice(), value) {
            (b"COUNT", Some(count)) => limit = count.parse().unwrap_or(limit).clamp(1, 10_000),
            (b"MATCH", Some(text)) => pattern = Some(WildMatch::new(&text)),
            _ => return Err(invalid("syntax error: expected MATCH or COUNT")),
        }
    }
    let members = node.cluster.others().into_iter().chain([node.cluster.me]);
    let members = members.filter(|member| node.cluster.is_up(member));
    let answers = members.map(|member| node.ask(member, Request::Keys { from, limit }));
    let (mut found, mut next) = (BTreeSet::new(), None);
    for answer in join_all(answers).await {
        // The replicas of a missing node have its keys, too.
        let Ok(Response::Keys(keys, after)) = answer else { continue };
        found.extend(keys);
        next = [next, after].into_iter().flatten().min();
    }
    found.retain(|(at, key)| {
        let matches = |pattern: &WildMatch| pattern.matches(&String::from_utf8_lossy(key));
        next.is_none_or(|next| *at < next) && pattern.as_ref().is_none_or(matches)
    });
    let keys = found.into_iter().map(|(_, key)| Reply::Bulk(key)).collect();
    Ok(Reply::Array(vec![Reply::text(&next.unwrap_or(0_u64)), Reply::Array(keys)]))
}

fn info(node: &Node) -> String {
    let Status { keys, recovering, repairs, commands, down, .. } = node.status();
    format!(
        "# Server\r\nredis_version:7.0.0\r\nredis_mode:standalone\r\nloading:0\r\n\
         # Cluster\r\nrecovering:{recovering}\r\nrepairs:{repairs}\r\nnodes_down:{}\r\n\
         # Stats\r\ntotal_commands_processed:{commands}\r\n# Keyspace\r\ndb0:keys={keys}\r\n",
        down.len()
    )
}
