//! Checks that the time to process a message grows at most linearly with its size, which an
//! attacker can choose.
//!
//! For each pair of hostile headers, we compare one long message with 16 short ones of about the
//! same total size. Linear code needs about the same time for both, and quadratic code up to 16
//! times as long for the long one. We measure this thread's CPU time, so the machine's load has
//! little effect. When a layer starts to read another header, add that header to `HEADERS`.

use std::convert::Infallible;
use std::hint::black_box;
use std::time::Duration;

use http::{HeaderMap, HeaderName, Request, Response, StatusCode};
use rustix::time::{ClockId, clock_gettime};
use tower::{Layer, ServiceExt, service_fn};
use voussoir_tower::{CacheLayer, Classify, ClientSource, DefaultClassifier, TrustedProxies};

use crate::support::now;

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

fn assert_linear(read: impl Fn(&HeaderMap)) {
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

#[test]
fn classifying_a_response_takes_time_linear_in_the_header_size() {
    assert_linear(|headers| {
        black_box(DefaultClassifier.response(StatusCode::TOO_MANY_REQUESTS, headers));
    });
}

#[test]
fn finding_the_client_address_takes_time_linear_in_the_header_size() {
    for name in ["forwarded", "x-forwarded-for"] {
        let trusted = TrustedProxies::networks(["10.0.0.0/8".parse().unwrap()]);
        let source = ClientSource::new(trusted).header(HeaderName::from_static(name));
        assert_linear(|headers| {
            black_box(source.address(Some([10, 0, 0, 1].into()), headers));
        });
    }
}

#[test]
fn a_cache_miss_and_a_cache_hit_take_time_linear_in_the_header_size() {
    let echo = service_fn(|request: Request<String>| async move {
        let mut response = Response::new(String::new());
        *response.headers_mut() = request.into_parts().0.headers;
        response.headers_mut().append("cache-control", "max-age=60".parse().unwrap());
        Ok::<_, Infallible>(response)
    });

    assert_linear(|headers| {
        let service = CacheLayer::new(1 << 20).layer(echo);
        for _ in 0..2 {
            let mut request = Request::new(String::new());
            request.headers_mut().clone_from(headers);
            now(service.clone().oneshot(request)).unwrap();
        }
    });
}
