//! The ways in which servers read a path.
//!
//! Servers and proxies decode and normalize a path in a few steps, but they disagree about which
//! steps to take, and in which order. A chain of proxies also repeats steps. So this file describes
//! no particular server: it lists the steps, and applies them in every order until no new path
//! appears. It skips the steps that cannot change a path.

use std::borrow::Cow;
use std::iter;

use memchr::{memchr, memmem};
use unicode_normalization::char::canonical_combining_class;
use unicode_normalization::{IsNormalized, UnicodeNormalization, is_nfkc_quick};

use super::budget::Budget;
use super::budget::Work::{Rewrite, Scan};
use super::escapes;

/// The maximum number of readings (interpretations) of a path, not counting the path itself. For
/// comparison, a path that contains an escaped URL with a query has about 20.
const MAX_READINGS: usize = 64;

/// Returns the paths that servers may see in `path`, starting with `path` itself.
///
/// The limiter counts a request under each of these readings, and the gateway checks them all.
/// `path` must not include the query. [`PathPattern`](super::PathPattern#spellings) lists what
/// servers do to a path.
///
/// Returns `None` if there are more than 64 other readings, or if finding them takes too much work.
/// The path could then mean anything, so you should reject the request. An ordinary 2 KB path is
/// within these limits, even if it contains an escaped URL or non-ASCII names. A long URL with
/// several levels of escapes and with characters that NFKC changes can exceed them.
///
/// ```
/// use common::paths::readings;
///
/// assert!(readings("/users/7").unwrap().eq(["/users/7"]));
/// assert!(readings("/public/..%2Fadmin").unwrap().any(|path| path == "/admin"));
/// ```
pub fn readings(path: &str) -> Option<impl Iterator<Item = Cow<'_, str>>> {
    readings_within(path, &Budget::default())
}

/// Returns the [`readings`] of `path`, and charges `budget` for finding them.
pub fn readings_within<'a>(
    path: &'a str,
    budget: &Budget,
) -> Option<impl Iterator<Item = Cow<'a, str>> + use<'a>> {
    let others = if is_plain(path) { Vec::new() } else { other_readings(path, budget)? };

    Some(iter::once(path.into()).chain(others.into_iter().map(Cow::Owned)))
}

/// Returns `true` only if no decoding or normalization step can change the path. This is the fast
/// path for most requests.
fn is_plain(path: &str) -> bool {
    let mut previous = 0;
    path.bytes().all(|byte| {
        let starts_segment = std::mem::replace(&mut previous, byte) == b'/';
        match byte {
            b'/' | b'.' => !starts_segment,
            b'%' | b'\\' | b';' | b'?' | b'#' => false,
            _ => byte.is_ascii_graphic(),
        }
    })
}

fn other_readings(path: &str, budget: &Budget) -> Option<Vec<String>> {
    let mut readings = vec![path.to_owned()];

    let mut next = 0;
    while let Some(path) = readings.get(next) {
        let path = budget.spend(Scan, path)?;
        let steps = [decodings(path, budget)?, normalizations(path, budget)?];

        for reading in steps.into_iter().flatten() {
            if !readings.contains(&reading) {
                readings.push(reading);
            }
        }
        if readings.len() > 1 + MAX_READINGS || budget.is_used_up() {
            return None;
        }
        next += 1;
    }

    readings.remove(0);
    Some(readings)
}

/// Returns the possible results of one round of percent-decoding, or `None` if the budget runs out.
fn decodings(path: &str, budget: &Budget) -> Option<Vec<String>> {
    let mut found = Vec::new();
    if !has(path, b'%') {
        return Some(found);
    }

    // WSGI, nginx, and Go decode the whole path, including `%2F`. Other servers decode each segment
    // separately, which `decode_except_slashes` imitates below.
    if let Some(decoded) = escapes::decode_well_formed(budget.spend(Scan, path)?) {
        found.push(decoded);
    } else {
        for decode in [escapes::decode, escapes::decode_lossy, escapes::decode_legacy] {
            found.push(decode(budget.spend(Rewrite, path)?));
        }
    }
    if path.contains("%2F") || path.contains("%2f") {
        found.push(escapes::decode_except_slashes(budget.spend(Scan, path)?));
    }
    Some(found)
}

/// Applies each normalization step other than percent-decoding to `path` separately, and returns
/// the results. Returns `None` if the budget runs out.
fn normalizations(path: &str, budget: &Budget) -> Option<Vec<String>> {
    let mut found = Vec::new();

    // Some servers normalize Unicode, which turns the fullwidth `／` into `/`, for example.
    if !path.is_ascii() {
        found.push(normalize_unicode(path, budget)?);
    }
    if can_trim(path) {
        found.push(trim_segments(budget.spend(Rewrite, path)?));
    }
    // IIS and the URL parsers of Node.js treat a backslash as a slash.
    if has(path, b'\\') {
        found.push(budget.spend(Scan, path)?.replace('\\', "/"));
    }
    if has(path, b';') {
        found.push(remove_parameters(budget.spend(Scan, path)?));
    }
    // Also cut the path off at each of these characters. Some routers treat `;` as the start of the
    // query. `?`, `#`, and NUL can end the path if a proxy decodes their escapes, and the next
    // server parses the decoded path.
    for end in *b";?#\0" {
        found.extend(memchr(end, path.as_bytes()).map(|at| path[..at].to_owned()));
    }

    if path.starts_with("//") {
        found.push(remove_host(path));
    }
    if path.contains("//") {
        found.push(merge_slashes(budget.spend(Scan, path)?));
    }
    if path.contains("/.") {
        found.push(remove_dot_segments(budget.spend(Rewrite, path)?));
    }
    Some(found)
}

fn has(path: &str, byte: u8) -> bool {
    memchr(byte, path.as_bytes()).is_some()
}

/// Applies NFKC normalization. An ASCII character never combines with the character before it, so
/// only the runs of non-ASCII characters need to be normalized.
fn normalize_unicode(path: &str, budget: &Budget) -> Option<String> {
    let is_stable = |char: char| {
        char.is_ascii()
            || (canonical_combining_class(char) == 0
                && is_nfkc_quick(iter::once(char)) == IsNormalized::Yes)
    };
    if budget.meter(path.chars()).all(is_stable) {
        return Some(path.to_owned());
    }

    let mut normalized = String::new();
    let mut rest = path;
    while let Some(first) = rest.bytes().position(|byte| !byte.is_ascii()) {
        // Include the ASCII character before the non-ASCII run, because a combining accent could
        // attach to that character.
        let start = first.saturating_sub(1);
        let end = first + rest[first..].bytes().take_while(|byte| !byte.is_ascii()).count();
        let run = budget.spend(Rewrite, &rest[start..end])?;

        normalized.push_str(&rest[..start]);
        normalized.extend(budget.meter(run.nfkc()));
        rest = &rest[end..];
    }
    Some(normalized + rest)
}

/// Removes the characters that URL parsers and lenient servers ignore.
pub(super) fn trim(segment: &str) -> String {
    segment.replace(is_ignored, "").trim().to_owned()
}

fn is_ignored(char: char) -> bool {
    char.is_control() || matches!(char, '\u{FEFF}' | '\u{FFFD}')
}

/// Returns whether [`trim`] might change a segment of `path`. A result of `false` is always
/// correct.
fn can_trim(path: &str) -> bool {
    let is_trimmed = |(at, char): (usize, char)| {
        let is_outer =
            || path[..at].ends_with('/') || path[at + char.len_utf8()..].starts_with('/');
        is_ignored(char) || (char.is_whitespace() && is_outer())
    };
    if path.trim().len() < path.len() {
        return true;
    }

    // Apart from the ASCII space, every whitespace or ignored character begins with one of these
    // bytes in UTF-8.
    let is_unusual = |byte: u8| byte.is_ascii_control() | matches!(byte, 0xC2 | 0xE1..=0xE3 | 0xEF);
    // Use `fold` rather than `any`, because a loop without an early exit can be vectorized.
    if path.bytes().fold(false, |found, byte| found | is_unusual(byte)) {
        return path.char_indices().any(is_trimmed);
    }
    path.contains("/ ") || path.contains(" /")
}

/// Applies [`trim`] to each segment.
fn trim_segments(path: &str) -> String {
    let path = path.replace(is_ignored, "");
    let mut kept = String::with_capacity(path.len());
    let mut rest = path.trim();

    while let Some(at) = rest.find(char::is_whitespace) {
        let before = &rest[..at];
        let after = rest[at..].trim_start();
        let with_space = &rest[..rest.len() - after.len()];
        let is_outer = before.ends_with('/') || after.starts_with('/');

        kept.push_str(if is_outer { before } else { with_space });
        rest = after;
    }
    kept + rest
}

/// Removes the `;parameters` from each segment, as Tomcat does: `/a;x=1/b` becomes `/a/b`.
fn remove_parameters(path: &str) -> String {
    let mut kept = String::with_capacity(path.len());
    let mut rest = path;
    while let Some((before, parameters)) = rest.split_once(';') {
        kept.push_str(before);
        rest = parameters.trim_start_matches(|char| char != '/');
    }
    kept + rest
}

fn merge_slashes(path: &str) -> String {
    let mut merged = String::with_capacity(path.len());
    let mut rest = path;
    let double_slash = memmem::Finder::new("//");
    while let Some(at) = double_slash.find(rest.as_bytes()) {
        merged.push_str(&rest[..=at]);
        rest = rest[at..].trim_start_matches('/');
    }
    merged + rest
}

/// Resolves `.` and `..` as RFC 3986 §5.2.4 does: `/a//../b` is `/a/b`.
fn remove_dot_segments(path: &str) -> String {
    let Some(relative) = path.strip_prefix('/') else { return path.to_owned() };

    let mut segments = Vec::new();
    for segment in relative.split('/') {
        match segment {
            "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }

    if path.ends_with("/.") || path.ends_with("/..") {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

/// Reads `//host/login` as `/login`, like a server that resolves the path against its own URL.
fn remove_host(path: &str) -> String {
    let host_and_path = path.trim_start_matches('/');
    host_and_path.find('/').map_or("/", |start| &host_and_path[start..]).to_owned()
}
