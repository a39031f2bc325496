//! The state that all requests share, and what handlers need to know about a request.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, FromRequestParts};
use common::channel::Channel;
use common::jobs::{self, Jobs};
use common::problem::within_limit;
use common::{Error, Problem, Store, origin};
use http::header::HOST;
use http::request::Parts;
use http::{HeaderMap, StatusCode};
use serde_json::Value;
use subtle::ConstantTimeEq;
use url::Url;
use voussoir::cache::Cache;
use voussoir::ratelimit::{RateLimiter, TokenBucket};
use voussoir::tower::ClientSource;

use crate::clicks::Clicks;
use crate::domains::Domains;
use crate::link::Link;
use crate::links::Links;
use crate::options::Options;
use crate::tables::reports::Reports;
use crate::visit::Visit;
use crate::{check, tables};

/// The time for which all readers of the statistics of a link get the same answer.
const STATISTICS_FOR: Duration = Duration::from_secs(2);

/// A node of the system.
pub(crate) struct App {
    pub(crate) options: Options,
    pub(crate) store: Store,
    pub(crate) links: Links,
    pub(crate) clicks: Clicks,
    pub(crate) domains: Domains,
    pub(crate) reports: Reports,
    pub(crate) clients: ClientSource,
    /// The statistics by the id of their link.
    pub(crate) statistics: Cache<String, Value>,
    /// The wrong keys of each network.
    guesses: RateLimiter,
}

impl App {
    pub(crate) async fn open(options: Options, shutdown: &common::Shutdown) -> Result<Self, Error> {
        let url = options.service.store("shortener")?;
        let store = Store::open(&url, &[jobs::SCHEMA, tables::SCHEMA]).await?;
        let jobs = Jobs::start(store.db(), shutdown);
        let channel = Channel::open(options.service.redis.as_deref(), "shortener")?;
        Ok(Self {
            links: Links::open(store.clone(), jobs.clone(), channel).await?,
            clicks: Clicks::new(store.clone(), jobs)?,
            domains: Domains::open(store.clone()).await?,
            reports: Reports::new(store.clone()),
            clients: options.service.server.clients(),
            statistics: Cache::builder(1_000).ttl(STATISTICS_FOR).build()?,
            guesses: RateLimiter::new(TokenBucket::per_minute(30)),
            options,
            store,
        })
    }

    /// Runs the work in the background. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.links.follow(), self.domains.follow(), self.clicks.run());
    }

    /// Returns the address of the client, also behind proxies.
    pub(crate) fn address(&self, request: &Parts) -> Result<IpAddr, Problem> {
        let peer = request.extensions.get::<ConnectInfo<SocketAddr>>();
        let peer = peer.ok_or_else(|| Problem::unavailable("the request has no address"))?.ip();
        Ok(self.clients.address(Some(peer), &request.headers).unwrap_or(peer))
    }

    /// Returns whether a request has the key. After too many wrong keys, the right one is refused, too.
    /// Otherwise, the answer would still tell a client that its guess is right.
    fn has_key(&self, headers: &HeaderMap, client: IpAddr) -> Result<bool, Problem> {
        let given = headers.get("x-api-key").filter(|given| !given.is_empty());
        let Some((given, key)) = given.zip(self.options.api_key.as_ref()) else { return Ok(false) };
        let is_right: bool = given.as_bytes().ct_eq(key.as_bytes()).into();
        let network = self.clients.network(client);
        let decision =
            if is_right { self.guesses.peek(&network) } else { self.guesses.check(&network) };
        within_limit(decision, "wrong keys").map(|()| is_right)
    }
}

/// The node as one client sees it: under the address that the client has used, and with or without the key.
pub(crate) struct Context {
    pub(crate) app: Arc<App>,
    /// The start of the short URLs of the default domain.
    pub(crate) base: Url,
    pub(crate) has_key: bool,
}

impl Context {
    pub(crate) fn new(app: Arc<App>, headers: &HeaderMap, client: IpAddr) -> Result<Self, Problem> {
        let base = app.options.public_url.clone().or_else(|| origin::own(headers)?.parse().ok());
        let base =
            base.ok_or_else(|| check::invalid("The header `Host` is missing or invalid."))?;
        let has_key = app.has_key(headers, client)?;
        Ok(Self { app, base, has_key })
    }

    /// Refuses clients without the key if the service is private.
    pub(crate) fn admit(&self) -> Result<(), Problem> {
        if self.app.options.private && !self.has_key {
            let detail = "This service is private. Sign in, or send the header X-Api-Key.";
            return Err(Problem::new(StatusCode::UNAUTHORIZED, "shortener:private", detail));
        }
        Ok(())
    }

    pub(crate) fn short_url(&self, link: &Link) -> String {
        self.start(&link.domain) + &link.code
    }

    /// Checks a target.
    pub(crate) fn target(&self, url: &str) -> Result<String, Problem> {
        let domains = self.app.domains.all();
        check::target(url, domains.keys().filter_map(|domain| self.start(domain).parse().ok()))
    }

    /// Checks a domain, and returns its name in the tables.
    pub(crate) fn domain(&self, domain: &str) -> Result<String, Problem> {
        let is_default = ["", "DEFAULT", self.base.authority()].contains(&domain);
        if is_default { Ok(String::new()) } else { check::domain(domain) }
    }

    /// Returns the start of the short URLs of a domain.
    fn start(&self, domain: &str) -> String {
        let domain = if domain.is_empty() { self.base.authority() } else { domain };
        format!("{}://{domain}{}/", self.base.scheme(), self.base.path().trim_end_matches('/'))
    }
}

impl FromRequestParts<Arc<App>> for Context {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Problem> {
        Self::new(Arc::clone(app), &parts.headers, app.address(parts)?)
    }
}

impl FromRequestParts<Arc<App>> for Visit {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Problem> {
        let address = app.address(parts)?;
        let (method, uri, headers) =
            (parts.method.clone(), parts.uri.clone(), parts.headers.clone());
        let host = headers.get(HOST).and_then(|host| host.to_str().ok()).map(str::to_lowercase);
        let domain = host.filter(|host| app.domains.all().contains_key(host)).unwrap_or_default();
        Ok(Self { method, uri, headers, address, domain })
    }
}
