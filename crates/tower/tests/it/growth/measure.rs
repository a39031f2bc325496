//! Measures how the time to read headers grows. The gateway's tests use this file, too.
//!
//! For each pair of hostile headers, we compare one long message with 16 short ones of about the
//! same total size. Linear code needs about the same time for both, and quadratic code up to 16
//! times as long for the long one. We measure this thread's CPU time, so the machine's load has
//! little effect. When a layer starts to read another header, add that header to `HEADERS`.

use std::time::Duration;

use http::HeaderMap;
use rustix::time::{ClockId, clock_gettime};

const SCALE: usize = 16;
const MAX_RATIO: f64 = 4.0;

/// A header's name, and the text that is repeated to form its value. An empty text means that the
/// header is repeated on many lines instead.
type Header = (&'static str, &'static str);

const HEADERS: &[Header] = &[
    ("accept", "x"),
    ("age", "0"),
    ("cache-control", "public,"),
    ("connection", "close,"),
    ("content-type", "text/html,"),
    ("date", "("),
    ("etag", "W/"),
    ("expires", "x"),
    ("expires", ""),
    ("forwarded", "for=10.0.0.1,"),
    ("forwarded", "\\\""),
    ("grpc-status-details-bin", "GgEA"),
    ("host", "x"),
    ("if-none-match", "\"tag\","),
    ("ratelimit", "a;r=0;t=1,"),
    ("retry-after", "1m30s,"),
    ("vary", "accept,"),
    ("x-forwarded-for", "10.0.0.1,"),
    ("x-forwarded-host", ""),
    ("x-ratelimit-remaining", "0"),
    ("x-ratelimit-reset", "1e9,"),
    ("x-ratelimit-reset", ""),
];

fn headers(pair: [Header; 2], scale: usize) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, text) in pair {
        let lines = match text {
            "" => vec!["1e9".to_owned(); 6 * scale],
            _ => vec![text.repeat(1000 / text.len() * scale) + text.trim_end_matches(',')],
        };
        for line in lines {
            headers.append(name, line.parse().unwrap());
        }
    }
    headers
}

fn cpu_time(work: impl FnOnce()) -> Duration {
    let read = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    let start = read();
    work();
    read().saturating_sub(start)
}

pub(super) fn assert_linear(read: impl Fn(&HeaderMap)) {
    let is_linear = |pair| {
        let (short, long) = (headers(pair, 1), headers(pair, SCALE));
        // Try up to five times. An interrupt can spoil one measurement, but quadratic code fails
        // all five.
        (0..5).any(|_| {
            let in_parts = cpu_time(|| (0..SCALE).for_each(|_| read(&short)));
            cpu_time(|| read(&long)) <= in_parts.mul_f64(MAX_RATIO)
        })
    };

    let pairs =
        (0..HEADERS.len()).flat_map(|at| HEADERS[..at].iter().map(move |it| [*it, HEADERS[at]]));
    let slow: Vec<_> = pairs.filter(|pair| !is_linear(*pair)).collect();
    assert!(slow.is_empty(), "the time grows faster than these headers: {slow:?}");
}
