//! A generated site: its versions, its outages, and the layers around its cache.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use axum::response::{IntoResponse, Response};
use axum::{Router, body::Body, extract::Request};
use fastrand::Rng;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, HeaderValue, StatusCode, header::CACHE_CONTROL};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tower::ServiceExt;
use tower_http::services::{ServeDir, ServeFile};
use tower_http::{compression, cors, limit, normalize_path, set_header, timeout};
use voussoir::tower::TimeoutLayer;

use crate::cache::ResponseCache;
use crate::cache::tests::origin::{parse, reply};

pub(super) const HANG: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug)]
pub(super) struct Site {
    /// The validator that the handler sends, or `files` for `ServeDir`.
    kind: &'static str,
    /// How the handler writes a 304.
    not_modified: &'static str,
    layers: Vec<&'static str>,
    /// The `Authorization` that the route adds to reads, if any. Only the versions that say
    /// `public` may then be shared.
    pub(super) own_headers: HeaderMap,
    pub(super) latency: Duration,
    pub(super) body_time: Duration,
    pub(super) while_revalidate: Duration,
    pub(super) if_error: Duration,
    files: PathBuf,
    pub(super) start: Instant,
    pub(super) versions: Mutex<Vec<Version>>,
    pub(super) outages: Mutex<Vec<(Range<Duration>, &'static str)>>,
    /// When the requests with `x-invalid` reached the site.
    pub(super) invalid_requests: Mutex<Vec<Duration>>,
    random: Mutex<Rng>,
}

#[derive(Clone, Debug)]
pub(super) struct Version {
    pub(super) since: Duration,
    /// The path of the write that made this version, or `None` for a deploy.
    pub(super) written: Option<String>,
    /// Decides the status, the body, and the validators. It can also be rolled back.
    release: u64,
    pub(super) lifetime: Duration,
    pub(super) is_public: bool,
    headers: String,
}

/// A request extension. `replay` asks for the answer of that version on a healthy site, and
/// `arrived` records when the request got past the cache.
#[derive(Clone, Debug, Default)]
pub(super) struct Call {
    pub(super) replay: Option<usize>,
    pub(super) arrived: Arc<OnceLock<Duration>>,
}

impl Site {
    pub(super) fn generate(files: PathBuf, random: &mut Rng) -> Arc<Self> {
        let mut layers = vec!["gzip", "cors", "max-age", "slash", "limit", "timeout", "deadline"];
        layers.retain(|_| random.bool());
        layers.push("cache");
        random.shuffle(&mut layers);

        Arc::new(Self {
            kind: one_of(random, ["etag", "etag", "last-modified", "files"]),
            not_modified: one_of(random, ["complete", "bare", "text"]),
            layers,
            own_headers: parse(one_of(random, ["", "", "", "authorization: route"])),
            latency: Duration::from_millis(one_of(random, [3, 50, 400])),
            body_time: Duration::from_millis(one_of(random, [0, 0, 200, 1500])),
            while_revalidate: Duration::from_secs(one_of(random, [0, 0, 3])),
            if_error: Duration::from_secs(one_of(random, [0, 20])),
            files,
            start: Instant::now(),
            versions: Mutex::default(),
            outages: Mutex::default(),
            invalid_requests: Mutex::default(),
            random: Mutex::new(random.fork()),
        })
    }

    pub(super) fn change(&self, written: Option<String>) {
        let random = &mut *self.random.lock();
        let seconds = one_of(random, [2, 10, 10]);
        let frames = one_of(random, ["", "x-frame-options: deny"]);
        let secret = one_of(random, ["cache-control: private", "set-cookie: a=b"]);
        let is_public = random.u8(..6) > 0;
        let sharing = match (is_public, self.own_headers.is_empty()) {
            (true, true) => "",
            (true, false) => "cache-control: public",
            (false, true) => secret,
            (false, false) => one_of(random, [secret, ""]),
        };
        let grace = format!(
            "stale-while-revalidate={}, stale-if-error={}",
            self.while_revalidate.as_secs(),
            self.if_error.as_secs()
        );

        self.versions.lock().push(Version {
            since: self.start.elapsed(),
            written,
            release: random.u64(..4),
            lifetime: Duration::from_secs(seconds),
            is_public,
            headers: format!("cache-control: max-age={seconds}, {grace} | {frames} | {sharing}"),
        });
    }

    /// Returns whether the page has appeared or disappeared in any version up to `last`.
    pub(super) fn has_changed_status(&self, last: usize) -> bool {
        let is_missing = |version: &Version| match self.kind {
            "files" => version.release % 2 == 1,
            _ => version.release == 3,
        };
        let versions = self.versions.lock();
        versions[..=last].iter().any(|version| is_missing(version) != is_missing(&versions[0]))
    }

    pub(super) fn app(self: &Arc<Self>, cache: Option<&ResponseCache>) -> Router {
        let site = Arc::clone(self);
        let handler = Router::new().fallback(move |request| Arc::clone(&site).answer(request));
        let app = self.layers.iter().rfold(handler, |app, &layer| match (layer, cache) {
            ("cache", Some(cache)) => behind_cache(app, cache.clone()),
            ("gzip", _) => app.layer(compression::CompressionLayer::new()),
            ("cors", _) => app.layer(cors::CorsLayer::very_permissive()),
            ("max-age", _) => app.layer(set_header::SetResponseHeaderLayer::if_not_present(
                CACHE_CONTROL,
                HeaderValue::from_static("max-age=60"),
            )),
            ("slash", _) => app.layer(normalize_path::NormalizePathLayer::trim_trailing_slash()),
            ("limit", _) => app.layer(limit::RequestBodyLimitLayer::new(100)),
            ("timeout", _) => app.layer(timeout::TimeoutLayer::with_status_code(
                StatusCode::GATEWAY_TIMEOUT,
                TIMEOUT,
            )),
            ("deadline", _) => app.layer(TimeoutLayer::new(TIMEOUT).grpc()),
            _ => app,
        });
        app.with_state(())
    }

    async fn answer(self: Arc<Self>, mut request: Request) -> Response {
        let call: Call = request.extensions_mut().remove().unwrap();
        let now = *call.arrived.get_or_init(|| self.start.elapsed());
        let newest = self.versions.lock().len() - 1;
        let version = self.versions.lock()[call.replay.unwrap_or(newest)].clone();
        let outage = self.outages.lock().iter().find(|(time, _)| time.contains(&now)).cloned();
        let fault = outage.filter(|_| call.replay.is_none()).map_or("", |(_, fault)| fault);

        if request.headers().contains_key("x-invalid") {
            self.invalid_requests.lock().push(now);
        }

        let _ = request.body_mut().collect().await;
        sleep(if fault == "hang" { HANG } else { self.latency }).await;
        if fault == "error" {
            return reply(503, "", "");
        } else if header(request.headers(), "authorization") == "admin" {
            self.change(Some(request.uri().path().to_owned()));
            return reply(204, "", "");
        } else if request.headers().contains_key("grpc-timeout") && self.kind == "files" {
            return reply(200, "grpc-status: 12", "");
        } else if request.headers().contains_key("x-no-route") {
            return reply(404, "", "");
        } else if !request.method().is_safe() || request.headers().contains_key("x-invalid") {
            return reply(400, "", "");
        }

        let response = if self.kind == "files" {
            let release = self.files.join(version.release.to_string());
            let index = ServeFile::new(release.join("index.html"));
            let file = ServeDir::new(release).not_found_service(index).oneshot(request).await;
            (parse(&version.headers), file.unwrap().map(Body::new)).into_response()
        } else {
            self.page(&version, &request)
        };
        if response.status() == 304 || (self.body_time.is_zero() && fault != "cut") {
            return response;
        }

        // Send one byte, and after a pause, either the rest or an error.
        let (head, body) = response.into_parts();
        let mut rest = body.collect().await.unwrap().to_bytes();
        let first = stream::iter([Ok(rest.split_to(rest.len().min(1)))]);
        let rest = stream::once(async move {
            sleep(self.body_time).await;
            if fault == "cut" { Err(fault) } else { Ok(rest) }
        });
        Response::from_parts(head, Body::from_stream(first.chain(rest)))
    }

    fn page(&self, version: &Version, request: &Request) -> Response {
        let Version { release, headers, .. } = version;
        let sent = |name| header(request.headers(), name);
        let (vary, user) = if *release < 2 { ("vary: x-user", sent("x-user")) } else { ("", "") };
        let tag = format!("\"{release}{user}{}{}\"", sent("cookie"), sent("authorization"));
        let modified = UNIX_EPOCH + Duration::from_secs(*release);

        let (validator, is_known) = if self.kind == "etag" {
            (tag.clone(), sent("if-none-match") == tag)
        } else {
            let since = httpdate::parse_http_date(sent("if-modified-since"));
            let is_known = sent("if-none-match").is_empty() && since.is_ok_and(|it| modified <= it);
            (httpdate::fmt_http_date(modified), is_known)
        };
        let headers = format!("{headers} | {vary} | {}: {validator}", self.kind);
        let status = if *release == 3 { 404 } else { 200 };

        if status == 200 && (is_known || sent("if-none-match") == "*") {
            return match self.not_modified {
                "complete" => reply(304, &headers, Body::empty()),
                "bare" => StatusCode::NOT_MODIFIED.into_response(),
                _ => (StatusCode::NOT_MODIFIED, "").into_response(),
            };
        }
        let body = format!("{tag} at {}, long enough to be compressed", request.uri());
        reply(status, &format!("{headers} | content-type: text/html"), body)
    }
}

fn behind_cache(app: Router, cache: ResponseCache) -> Router {
    let service = ServiceExt::<Request>::map_err(app.with_state(()), |never| match never {});
    Router::new().fallback(move |request: Request| async move {
        cache.send(&service, request).await.unwrap()
    })
}

/// Writes four releases of a single-page app. Only the even ones have the file `page`.
pub(super) fn write_files() -> tempfile::TempDir {
    let files = tempfile::tempdir().unwrap();
    for release in 0..4 {
        let directory = files.path().join(release.to_string());
        std::fs::create_dir(&directory).unwrap();
        for name in ["index.html", if release % 2 == 0 { "page" } else { "other" }] {
            std::fs::write(directory.join(name), format!("{name} {release} ").repeat(6)).unwrap();
            let file = std::fs::File::options().write(true).open(directory.join(name)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(release)).unwrap();
        }
    }
    files
}

/// Returns one of the options at random.
pub(super) fn one_of<T, const N: usize>(random: &mut Rng, options: [T; N]) -> T {
    random.choice(options).unwrap()
}

/// Returns the value of a header, or an empty string.
fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).map_or("", |value| value.to_str().unwrap())
}
