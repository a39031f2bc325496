//! How much memory the cache uses.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response};
use tokio::runtime;

use super::origin::{Origin, cache, reply};

const CAPACITY: u64 = 4 << 20;

/// A workload that fills a cache. Each function takes the number of the request.
struct Load {
    name: &'static str,
    requests: usize,
    answer: fn(usize) -> Response<Body>,
    url: fn(usize) -> String,
    headers: fn(usize) -> String,
}

const SMALL: Load = Load {
    name: "small bodies",
    requests: 10_000,
    answer: |_| reply(200, "cache-control: max-age=60", "x"),
    url: |number| format!("http://api.example/{number}"),
    headers: |_| String::new(),
};

const LOADS: [Load; 6] = [
    SMALL,
    Load {
        name: "large bodies",
        requests: 200,
        answer: |_| reply(200, "cache-control: max-age=60", "x".repeat(100_000)),
        ..SMALL
    },
    Load {
        name: "many headers",
        requests: 5000,
        answer: |_| {
            let mut response = reply(200, "cache-control: max-age=60", "x");
            for name in 0..40 {
                let name: HeaderName = format!("x-{name}").parse().unwrap();
                response.headers_mut().insert(name, HeaderValue::from_static("value"));
            }
            response
        },
        ..SMALL
    },
    Load {
        name: "large headers of clients",
        headers: |_| format!("x-user: {}", "x".repeat(4000)),
        ..SMALL
    },
    Load {
        name: "variants",
        requests: 3000,
        answer: |_| reply(200, "cache-control: max-age=60 | vary: x-user", "x"),
        url: |_| "http://api.example/".to_owned(),
        headers: |number| format!("x-user: {number}{}", "x".repeat(4000)),
    },
    Load {
        name: "long URLs without a response to store",
        answer: |_| reply(404, "", ""),
        url: |number| format!("http://api.example/{number}/{}", "x".repeat(2000)),
        ..SMALL
    },
];

/// Runs a workload, and returns the memory that the cache then uses, as a fraction of its capacity.
fn fill(load: &Load) -> f64 {
    let runtime = runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.unwrap();
    let answer = load.answer;
    let mut kept = None;

    let used = allocation_counter::measure(|| {
        let cache = cache(CAPACITY);
        runtime.block_on(async {
            for number in 0..load.requests {
                let answer = move |_, _| async move { Ok(answer(number)) };
                let origin = Origin::with_cache(cache.clone(), answer);
                origin.get_url(&(load.url)(number), &(load.headers)(number)).await;
            }
        });
        kept = Some(cache);
    });
    used.bytes_current as f64 / CAPACITY as f64
}

#[test]
fn a_full_response_cache_uses_70_to_100_percent_of_its_memory_capacity() {
    let used = LOADS.map(|load| (load.name, fill(&load)));
    // Check a lower bound, too. A cache that used much less than its capacity would store fewer
    // responses than it could.
    assert!(used.iter().all(|(_, used)| (0.7..1.0).contains(used)), "{used:.2?}");
}

/// A large buffer that reports when it is freed. HTTP clients return bodies and headers as slices
/// of such buffers.
struct Buffer {
    data: Vec<u8>,
    alive: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.alive.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A regression test. Small responses used to keep the whole read buffer of their connection alive.
#[tokio::test(start_paused = true)]
async fn stored_responses_do_not_keep_their_read_buffers_alive() {
    let alive = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&alive);
    let origin = Origin::new(move |_, _| {
        count.fetch_add(1, Ordering::Relaxed);
        let buffer = Buffer { data: vec![b'x'; 1 << 20], alive: Arc::clone(&count) };
        let buffer = Bytes::from_owner(buffer);
        let mut response = reply(200, "cache-control: max-age=60", Body::from(buffer.slice(0..10)));
        let value = HeaderValue::from_maybe_shared(buffer.slice(10..20)).unwrap();
        response.headers_mut().insert("x-part", value);
        async { Ok(response) }
    });

    for _ in 0..2 {
        let answer = origin.get("").await;
        assert_eq!((&*answer.body, answer.header("x-part")), ("xxxxxxxxxx", "xxxxxxxxxx"));
    }
    assert_eq!((origin.calls(), alive.load(Ordering::Relaxed)), (1, 0));
}
