//! The request headers of WebDAV (RFC 4918, section 10), and those of Finder and ownCloud.

use std::time::Duration;

use http::header::HOST;
use http::uri::Authority;
use http::{HeaderMap, StatusCode, Uri};

use crate::api::mount::Mount;
use crate::error::{Error, Result};
use crate::ids::LockToken;
use crate::path::FilePath;

/// ownCloud's header for the modification time of a file, which rclone needs to sync in both
/// directions.
pub(super) const MTIME: &str = "x-oc-mtime";

/// The longest timeout that we grant for a lock. Locks must expire, because their client may have
/// crashed.
const MAX_TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    Zero,
    One,
    Infinity,
}

pub(super) fn depth(headers: &HeaderMap) -> Result<Depth> {
    match text(headers, "depth") {
        None => Ok(Depth::Infinity),
        Some("0") => Ok(Depth::Zero),
        Some("1") => Ok(Depth::One),
        Some(other) if other.eq_ignore_ascii_case("infinity") => Ok(Depth::Infinity),
        Some(_) => Err(Error::invalid("Depth", "0, 1, or infinity")),
    }
}

pub(super) fn overwrite(headers: &HeaderMap) -> Result<bool> {
    match text(headers, "overwrite") {
        None | Some("T" | "t") => Ok(true),
        Some("F" | "f") => Ok(false),
        Some(_) => Err(Error::invalid("Overwrite", "T or F")),
    }
}

pub(super) fn destination(headers: &HeaderMap, mount: &Mount) -> Result<FilePath> {
    // Some clients leave spaces and non-ASCII characters unencoded. `Uri` rejects spaces, so encode
    // them before parsing.
    let url = text(headers, "destination").filter(|url| !url.contains('#'));
    let url = url.and_then(|url| url.replace(' ', "%20").parse::<Uri>().ok());
    let url = url.ok_or_else(|| Error::invalid("Destination", "a percent-encoded URL"))?;
    let path = mount.resolve(url.path())?;

    if url.host().is_some_and(|host| !is_this_server(headers, host)) {
        let detail = "`Destination` names another host than `Host` and `X-Forwarded-Host`.";
        return Err(Error::other(StatusCode::BAD_GATEWAY, "other-server", detail));
    }
    Ok(path)
}

/// Returns whether `host` matches the request's `Host` or `X-Forwarded-Host`. Ports are ignored,
/// because proxies often change or drop them.
fn is_this_server(headers: &HeaderMap, host: &str) -> bool {
    let lines = [HOST.as_str(), "x-forwarded-host"].map(|name| text(headers, name));
    let names = lines.into_iter().flatten().flat_map(|line| line.split(','));
    let mut names = names.filter_map(|name| name.trim().parse::<Authority>().ok());
    names.any(|name| name.host().eq_ignore_ascii_case(host))
}

/// Returns the first lock timeout in the `Timeout` header, clamped to between one second and
/// `MAX_TIMEOUT`. The default is `MAX_TIMEOUT`.
pub(super) fn timeout(headers: &HeaderMap) -> Duration {
    let first = text(headers, "timeout").and_then(|line| line.split(',').next());
    let seconds = first.and_then(|first| first.split_once('-')?.1.trim().parse().ok());
    seconds.map_or(MAX_TIMEOUT, Duration::from_secs).clamp(Duration::from_secs(1), MAX_TIMEOUT)
}

pub(super) fn lock_token(headers: &HeaderMap) -> Result<LockToken> {
    let token =
        text(headers, "lock-token").ok_or_else(|| Error::invalid("Lock-Token", "<token>"))?;
    Ok(LockToken(token.trim_start_matches('<').trim_end_matches('>').to_owned()))
}

/// Returns the size that Finder announces for a chunked body.
pub(super) fn expected_length(headers: &HeaderMap) -> Option<u64> {
    text(headers, "x-expected-entity-length")?.parse().ok()
}

/// Returns the modification time from `X-OC-Mtime` in milliseconds. It is truncated to whole
/// seconds, because WebDAV cannot report fractions.
pub(super) fn modified(headers: &HeaderMap) -> Result<Option<i64>> {
    let Some(time) = text(headers, MTIME) else { return Ok(None) };
    let seconds = time.split('.').next().and_then(|seconds| seconds.parse::<i64>().ok());
    let seconds = seconds.ok_or_else(|| Error::invalid("X-OC-Mtime", "the seconds since 1970"))?;
    Ok(Some(seconds.saturating_mul(1000)))
}

/// Returns a header's trimmed value. A value that is not UTF-8 becomes an empty string, so that
/// callers can tell it from a missing header.
fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    Some(str::from_utf8(headers.get(name)?.as_bytes()).unwrap_or_default().trim())
}
