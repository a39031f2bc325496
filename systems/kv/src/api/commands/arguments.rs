//! Checks the arguments of commands.

use std::str::FromStr;

use bytes::Bytes;
use voussoir::quorum::ConsistencyLevel::{self, All, One, Quorum, Two};

use crate::error::{Failure, Outcome, invalid};

/// Parses `ONE`, `TWO`, `QUORUM`, or `ALL`. The other consistency levels would add nothing, because
/// this store has three replicas and no zones.
pub(crate) fn level(name: &[u8]) -> Option<ConsistencyLevel> {
    let level = str::from_utf8(name).ok()?.parse().ok()?;
    matches!(level, One | Two | Quorum | All).then_some(level)
}

pub(super) fn number<T: FromStr>(text: &[u8]) -> Outcome<T> {
    let number = String::from_utf8_lossy(text).parse();
    number.map_err(|_| invalid("value is not an integer or out of range"))
}

/// Returns `bytes`, or an error if they are longer than 1 MiB. `what` names the argument in the
/// error.
pub(super) fn limited(what: &str, bytes: &Bytes) -> Outcome<Bytes> {
    if bytes.len() > 1 << 20 {
        return Err(invalid(format!("{what} too long: at most 1 MiB")));
    }
    Ok(bytes.clone())
}

/// Parses the options of `SET`, and returns when the value expires, in milliseconds since 1970, or
/// 0 for never.
pub(super) fn expiry(options: &[Bytes], now: u64) -> Outcome<u64> {
    let is_given = |name: &&str| options.iter().any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
    if let Some(name) = ["NX", "XX", "GET", "KEEPTTL", "IFEQ"].into_iter().find(is_given) {
        return Err(needs_consensus(&format!("SET with {name}")));
    }

    let [name, rest @ ..] = options else { return Ok(0) };
    let (time, unit, start) = match (&*name.to_ascii_uppercase(), rest) {
        (b"EX", [time]) => (time, 1000, now),
        (b"PX", [time]) => (time, 1, now),
        (b"EXAT", [time]) => (time, 1000, 0),
        (b"PXAT", [time]) => (time, 1, 0),
        _ => return Err(invalid("syntax error: expected EX, PX, EXAT, or PXAT, and a number")),
    };

    let expires = number::<u64>(time)?.saturating_mul(unit).saturating_add(start);
    if expires == start || i64::try_from(expires).is_err() {
        return Err(invalid("invalid expire time"));
    }
    Ok(expires)
}

pub(crate) fn needs_consensus(what: &str) -> Failure {
    invalid(format!(
        "{what} needs consensus: it reads and writes in one step, and another node could write in \
         between. Use VGET and VSET, which keep both values"
    ))
}
