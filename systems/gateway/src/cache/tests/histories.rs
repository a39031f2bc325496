//! A randomized search over histories, in which a `site` changes and fails while visitors and
//! strangers use it. Each visit is then compared with the same site without a cache:
//!
//! 1. The visitor gets what a recent enough version of the site answers to that visitor.
//! 2. Except during an outage, the visitor does not wait much longer.
//! 3. Whatever strangers send, a repeated request is a hit, and does not fail in a short outage.

mod site;

use std::io::Read;
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::{Router, body::Body};
use fastrand::Rng;
use futures_util::stream::pending;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Limited};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tower::ServiceExt;

use self::site::{Call, HANG, Site, one_of};
use super::origin::parse;
use crate::cache::ResponseCache;

const SECOND: Duration = Duration::from_secs(1);

/// Headers that must not keep a repeated request from being a hit.
const PLAIN: [&str; 6] = [
    "x-user: ada",
    "x-user: bob",
    "accept-encoding: gzip",
    "origin: https://a.example",
    "connection: upgrade",
    "cache-control: no-cache",
];

/// Headers of honest visitors that may change the response, or bypass the cache.
const SPECIAL: [&str; 7] = [
    "if-none-match: *",
    "if-none-match: \"2\"",
    "if-modified-since: Thu, 01 Jan 1970 00:00:01 GMT",
    "range: bytes=0-3",
    "cookie: cy",
    "authorization: dee",
    "cache-control: no-store",
];

/// The methods and headers with which strangers try to stall, replace, or remove a page.
const HOSTILE: [(&str, &str); 6] = [
    ("GET", "content-length: 0"),
    ("GET", "accept-encoding: identity;q=0"),
    ("GET", "x-invalid: 1"),
    ("HEAD", "x-no-route: 1"),
    ("POST", ""),
    ("POST", "content-type: application/grpc | grpc-timeout: 10m"),
];

#[derive(Clone, Copy, Debug, PartialEq)]
struct Client {
    method: &'static str,
    path: &'static str,
    plain: [&'static str; 2],
    special: &'static str,
}

#[derive(Debug)]
struct Visit {
    client: Client,
    call: Call,
    time: Range<Duration>,
    /// The versions that the site had during the visit.
    versions: RangeInclusive<usize>,
    status: u16,
    headers: HeaderMap,
    /// The decompressed body, or `None` if it was cut off.
    body: Option<String>,
}

impl Client {
    async fn visit(self, site: Arc<Site>, app: Router, replay: Option<usize>) -> Visit {
        // In HTTP/2, a client can announce an empty body, and never end it.
        let unfinished = Limited::new(Body::from_stream(pending::<std::io::Result<String>>()), 0);
        let is_unfinished = self.special == "content-length: 0";
        let body = if is_unfinished { Body::new(unfinished) } else { Body::empty() };
        let call = Call { replay, ..Call::default() };
        let request = Request::get(self.path).method(self.method).version(http::Version::HTTP_2);
        let mut request = request.extension(call.clone()).body(body).unwrap();
        *request.headers_mut() = parse(&format!("{} | {}", self.plain.join("|"), self.special));
        if request.method().is_safe() {
            request.headers_mut().extend(site.own_headers.clone());
        }

        let sent = site.start.elapsed();
        let first = site.versions.lock().len() - 1;
        let (head, body) = app.oneshot(request).await.unwrap().into_parts();
        let body = body.collect().await.ok().map(|body| {
            let bytes = body.to_bytes();
            if head.headers.contains_key("content-encoding") {
                let mut text = String::new();
                let _ = flate2::bufread::GzDecoder::new(&*bytes).read_to_string(&mut text);
                return text;
            }
            String::from_utf8_lossy(&bytes).into_owned()
        });

        let time = sent..site.start.elapsed();
        let versions = first..=site.versions.lock().len() - 1;
        let status = head.status.as_u16();
        Visit { client: self, call, time, versions, status, headers: head.headers, body }
    }
}

impl Visit {
    fn is_like(&self, other: &Self) -> bool {
        // Compression leaves the empty body of a `HEAD` alone, and a 304 need not repeat headers.
        let is_ignored = |name: &str| match name {
            "age" | "date" | "content-length" => true,
            "accept-ranges" | "content-encoding" | "vary" if self.client.method == "HEAD" => true,
            _ => self.status == 304,
        };
        let mut names = self.headers.keys().chain(other.headers.keys()).map(AsRef::as_ref);
        (self.status, &self.body) == (other.status, &other.body)
            && names
                .all(|it| is_ignored(it) || self.headers.get_all(it) == other.headers.get_all(it))
    }

    fn has_reached_site(&self) -> bool {
        self.call.arrived.get().is_some()
    }

    fn has_failed(&self) -> bool {
        self.status >= 500 || self.body.is_none()
    }
}

/// Lets the site change and fail while clients use it, and returns the honest visits.
async fn play(site: &Arc<Site>, app: &Router, random: &mut Rng) -> Vec<Visit> {
    let regulars = [(); 3].map(|()| Client {
        method: "GET",
        path: one_of(random, ["/page", "/page", "/page", "/page/"]),
        plain: [(); 2].map(|()| if random.bool() { one_of(random, PLAIN) } else { "" }),
        special: "",
    });
    let mut visits = JoinSet::new();

    for _ in 0..60 {
        let regular = one_of(random, regulars);
        let visit = |client: Client| client.visit(Arc::clone(site), app.clone(), None);
        let special = one_of(random, SPECIAL);
        match random.u8(..30) {
            0 => site.change(None),
            1 => {
                let special = "authorization: admin";
                tokio::spawn(visit(Client { method: "PUT", path: "/page", special, ..regular }));
            }
            2 => {
                let now = site.start.elapsed();
                let time = now..now + SECOND / 10 * one_of(random, [1, 30, 150]);
                site.outages.lock().push((time, one_of(random, ["error", "hang", "cut"])));
            }
            3..8 => {
                let harmless = (one_of(random, ["GET", "HEAD"]), special);
                let hostile = one_of(random, HOSTILE);
                let (method, special) = one_of(random, [harmless, hostile, hostile, hostile]);
                let patience = Duration::from_millis(one_of(random, [1, 300, 30_000, 30_000]));
                for number in 0..one_of(random, [1, 16]) {
                    let stranger = visit(Client { method, special, ..regular });
                    tokio::spawn(async move {
                        sleep(SECOND / 3 * number).await;
                        timeout(patience, stranger).await
                    });
                }
            }
            8..10 => _ = visits.spawn(visit(Client { method: "HEAD", ..regular })),
            10..14 => _ = visits.spawn(visit(Client { special, ..regular })),
            _ => _ = visits.spawn(visit(regular)),
        }
        let longest = one_of(random, [5, 100, 1000, 6000]);
        sleep(Duration::from_millis(random.u64(1..longest))).await;
    }
    timeout(60 * SECOND, visits.join_all()).await.expect("a visit hangs")
}

/// A history that has been played.
#[derive(Debug)]
struct History {
    site: Arc<Site>,
}

impl History {
    /// Returns whether there was an outage during the visit, or up to `before` earlier.
    fn had_outage(&self, visit: &Visit, before: Duration) -> bool {
        let overlaps = |outage: &Range<Duration>| {
            outage.start <= visit.time.end && visit.time.start < outage.end + before
        };
        self.site.outages.lock().iter().any(|(outage, _)| overlaps(outage))
    }

    /// Returns when the response expires that the visit's client has last fetched from the site, if
    /// that response is cacheable and the site has not changed since.
    fn expiry_of_own_fetch(&self, visit: &Visit, visits: &[Visit]) -> Option<Duration> {
        let current = self.site.versions.lock()[*visit.versions.end()].clone();
        if visit.client.method != "GET" || !visit.client.special.is_empty() || !current.is_public {
            return None;
        }

        // With a slow body, fetches overlap. If the page has a new status, the latest fetch removes
        // what the others store, and its client may leave before it has stored a response itself.
        if self.site.body_time > SECOND && self.site.has_changed_status(*visit.versions.end()) {
            return None;
        }

        let fetches = visits.iter().filter(|earlier| {
            earlier.client == visit.client
                && earlier.versions.start() == visit.versions.end()
                && earlier.time.end < visit.time.start
                && !earlier.has_failed()
                && !earlier.headers.contains_key("age")
        });
        fetches.map(|fetch| fetch.time.start + current.lifetime).max()
    }

    /// Returns the numbers of the versions that the visit may have seen, from new to old.
    fn acceptable_versions(&self, visit: &Visit) -> Vec<usize> {
        // Waiting for longer than the soft timeout also counts as a failure of the site. That wait
        // can include a few fetches of strangers, which get status 400 and so store nothing.
        let recently = visit.time.start.saturating_sub(2 * SECOND)..=visit.time.end;
        let had_400 = self.site.invalid_requests.lock().iter().any(|time| recently.contains(time));
        let fetches = if had_400 { 4 } else { 1 };
        let is_slow = fetches * self.site.latency + self.site.body_time > SECOND;
        let mut grace = self.site.while_revalidate;
        if is_slow || self.had_outage(visit, HANG) {
            grace = grace.max(self.site.if_error);
        }

        let versions = self.site.versions.lock();
        let mut numbers: Vec<_> = visit.versions.clone().rev().collect();
        for number in (0..*visit.versions.start()).rev() {
            let next = &versions[number + 1];
            if next.written.as_deref() == Some(visit.client.path) {
                break;
            }
            if visit.time.start < next.since + versions[number].lifetime + grace {
                numbers.push(number);
            }
        }

        numbers.retain(|&number| versions[number].is_public || visit.has_reached_site());
        numbers
    }

    async fn matches_a_version(&self, visit: &Visit, without_cache: &Router) -> bool {
        // A conditional request may also get the full response.
        let mut clients = vec![visit.client];
        if visit.client.special.starts_with("if-") {
            clients.push(Client { special: "", ..visit.client });
        }

        for number in self.acceptable_versions(visit) {
            for client in &clients {
                let control = client.visit(self.site.clone(), without_cache.clone(), Some(number));
                if control.await.is_like(visit) {
                    return true;
                }
            }
        }
        false
    }

    /// A visitor may wait for a few fetches that store nothing, or some seconds for a hung one.
    fn longest_wait(&self, visit: &Visit) -> Duration {
        let margin = if self.had_outage(visit, HANG) { 5 * SECOND } else { SECOND / 2 };
        4 * self.site.latency + 2 * self.site.body_time + margin
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn check(seed: u64, files: &Path) {
    let random = &mut Rng::with_seed(seed);
    let site = Site::generate(files.to_owned(), random);
    site.change(None);

    let cache = ResponseCache::new(1 << 20, site.own_headers.clone());
    let visits = play(&site, &site.app(Some(&cache)), random).await;
    let without_cache = site.app(None);
    let history = History { site };

    for visit in &visits {
        let Range { start, end } = visit.time;
        let require = |holds: bool, problem: &str| {
            assert!(holds, "seed {seed}: {problem}\n{visit:?}\n{history:?}");
        };

        if let Some(expiry) = history.expiry_of_own_fetch(visit, &visits) {
            require(expiry <= start || !visit.has_reached_site(), "expected a hit");
            require(
                expiry + history.site.if_error <= end || visit.status < 500,
                "expected a fallback",
            );
        }
        if !history.had_outage(visit, Duration::ZERO) {
            require(!visit.has_failed(), "failed without an outage");
            require(end <= start + history.longest_wait(visit), "waited too long");
        }
        if !visit.has_failed() {
            let is_right = history.matches_a_version(visit, &without_cache).await;
            require(is_right, "no recent version gives this response");
        }
    }
}

#[test]
fn the_cache_is_transparent_in_random_histories() {
    let files = site::write_files();
    for seed in (testing::seed()..).take(test_support::size(100, 2_000)) {
        check(seed, files.path());
    }
}
