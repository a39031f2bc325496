//! The ways in which servers read a path.
//!
//! Servers and proxies decode and normalize a path in a few steps, but they disagree about which steps to take, and in
//! which order. A chain of proxies also repeats steps. So this file describes no particular server: it lists the steps,
//! and applies them in every order until no new path appears.

use std::borrow::Cow;
use std::iter;

use unicode_normalization::UnicodeNormalization;

use super::escapes;

/// A URL with a query, escaped inside a path, has about 20 readings.
const MAX_READINGS: usize = 64;
/// Bounds the work for one request: this is the size of all readings together, without the path itself.
const MAX_BYTES: usize = 64 * 1024;

const STEPS: [fn(&str) -> String; 15] = [
    // WSGI, nginx, and Go decode the whole path, and others decode each segment.
    escapes::decode,
    escapes::decode_except_slashes,
    escapes::decode_lossy,
    escapes::decode_legacy,
    // The fullwidth `／` becomes `/`, for example.
    |path| path.nfkc().collect(),
    |path| map_segments(path, trim),
    // IIS, and the URL parsers of Node.js.
    |path| path.replace('\\', "/"),
    // Tomcat drops the parameters of each segment, and some routers read them as the query.
    |path| map_segments(path, |segment| before(segment, ';')),
    |path| before(path, ';'),
    // A proxy has decoded these characters, and the next server parses the path again.
    |path| before(path, '?'),
    |path| before(path, '#'),
    |path| before(path, '\0'),
    remove_host,
    merge_slashes,
    remove_dot_segments,
];

/// Returns the paths that servers may see in `path`, starting with `path` itself.
///
/// [`Rules`](crate::Rules) count a request under each of these readings. Call this function if you route or authorize
/// requests for another server. `path` must not include the query. [`PathPattern`](crate::PathPattern) lists what
/// servers do to a path.
///
/// Returns `None` if there are more than 64 other readings, or if they have more than 64 KiB together. Refuse such a
/// request.
///
/// ```
/// # mod voussoir { pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::tower::path_readings;
///
/// assert!(path_readings("/users/7").unwrap().eq(["/users/7"]));
/// assert!(path_readings("/public/..%2Fadmin").unwrap().any(|path| path == "/admin"));
/// ```
pub fn path_readings(path: &str) -> Option<impl Iterator<Item = Cow<'_, str>>> {
    let others = if is_plain(path) { Vec::new() } else { other_readings(path)? };

    Some(iter::once(path.into()).chain(others.into_iter().map(Cow::Owned)))
}

/// Returns `true` only if no step changes the path, which holds for most requests.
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

fn other_readings(path: &str) -> Option<Vec<String>> {
    let mut readings = vec![path.to_owned()];
    let mut bytes = 0;

    let mut next = 0;
    while next < readings.len() {
        for step in STEPS {
            let reading = step(&readings[next]);
            if readings.contains(&reading) {
                continue;
            }

            bytes += reading.len();
            if readings.len() > MAX_READINGS || bytes > MAX_BYTES {
                return None;
            }
            readings.push(reading);
        }
        next += 1;
    }

    readings.remove(0);
    Some(readings)
}

/// Removes the characters that URL parsers and lenient servers ignore.
pub(super) fn trim(segment: &str) -> String {
    let is_ignored = |char: char| char.is_control() || matches!(char, '\u{FEFF}' | '\u{FFFD}');
    segment.replace(is_ignored, "").trim().to_owned()
}

fn map_segments(path: &str, change: fn(&str) -> String) -> String {
    path.split('/').map(change).collect::<Vec<_>>().join("/")
}

fn before(text: &str, end: char) -> String {
    text.split_once(end).map_or(text, |(start, _)| start).to_owned()
}

fn merge_slashes(path: &str) -> String {
    let mut chars: Vec<_> = path.chars().collect();
    chars.dedup_by(|one, other| (*one, *other) == ('/', '/'));
    chars.into_iter().collect()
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
    if !path.starts_with("//") {
        return path.to_owned();
    }
    let host_and_path = path.trim_start_matches('/');
    host_and_path.find('/').map_or("/", |start| &host_and_path[start..]).to_owned()
}
