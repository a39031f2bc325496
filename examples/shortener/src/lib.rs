//! A URL shortener built with voussoir.
//!
//! A redirect takes this way through the code:
//!
//! 1. `redirect` finds the link of the code: `links` in memory, or else `tables` in the database.
//! 2. `clicks` notes the click, and stores it later with many others.
//!
//! A new link takes this way:
//!
//! 1. `shorten` checks the URL. `shlink` does the same for clients of Shlink.
//! 2. `links` makes a code from the next number, and returns when the link is on the disk.

#![forbid(unsafe_code)]

mod click_tables;
mod clicks;
mod links;
mod options;
mod redirect;
mod shlink;
mod shorten;
mod statistics;
mod tables;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::middleware::from_fn;
use axum::routing::{get, post};
use service::channel::Channel;
use service::jobs::{self, Jobs};
use service::{Error, Objective, Page, Problem, Running, Shutdown, Signals, Store};
use voussoir::ratelimit::RateLimiter;
use voussoir::tower::{ClientSource, RateLimitLayer, TrustedProxies};

pub use options::Options;

use clicks::Clicks;
use links::Links;
use tables::{Row, Tables};

/// The paths that no alias may have.
const PATHS: [&str; 4] = ["shorten", "rest", "metrics", "healthz"];

/// Redirects that take less feel immediate.
const OBJECTIVE: Objective = Objective { share: 0.999, within: Duration::from_millis(100) };

/// The state that all requests share.
struct App {
    options: Options,
    links: Links,
    clicks: Clicks,
    statistics_page: Page,
}

impl App {
    fn tables(&self) -> &Tables {
        &self.links.tables
    }

    /// Returns the link of a code, which may have expired.
    async fn find(&self, code: &str) -> Result<Arc<Row>, Problem> {
        if !shorten::is_code(code) {
            return Err(redirect::unknown());
        }
        let link = self.links.find(code).await.map_err(Problem::unavailable)?;
        link.ok_or_else(redirect::unknown)
    }
}

/// Starts the service.
///
/// # Errors
///
/// Returns an error if an option is invalid, or if the address, the database, or Redis is not available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let schemas = &[jobs::SCHEMA, service::Schema::new("shortener", &[include_str!("schema.sql")])];
    let store = Store::open(&options.service.store("shortener")?, schemas).await?;
    let (tables, jobs) = (Tables(store.clone()), Jobs::new(store));
    let shutdown = Shutdown::default();

    let trusted = TrustedProxies::networks(options.trust.iter().copied());
    let clients = ClientSource::new(trusted);
    let limiter = RateLimiter::new(options.limit);
    let limits = RateLimitLayer::new(limiter).clients(clients.clone());

    let channel = Channel::open(options.service.redis.as_deref(), "shortener")?;
    let app = Arc::new(App {
        clicks: Clicks::new(tables.clone(), clients)?,
        links: Links::new(tables, jobs, channel).await?,
        statistics_page: Page::new(
            "Clicks",
            include_str!("page/statistics.css"),
            include_str!("page/statistics.html"),
            include_str!("page/statistics.js"),
        ),
        options,
    });
    let tasks = Arc::clone(&app);
    shutdown.spawn(async move { tokio::join!(tasks.links.follow(), tasks.clicks.store()).0 });

    let home = Page::new(
        "Shortener",
        include_str!("page/home.css"),
        include_str!("page/home.html"),
        include_str!("page/home.js"),
    );
    let router = Router::new()
        .route("/shorten", post(shorten::shorten).layer(limits))
        .route("/{code}", get(redirect::answer).layer(from_fn(redirect::explain)))
        .nest("/rest", shlink::routes(&app))
        .route("/", get(async || home))
        .with_state(Arc::clone(&app));
    let signals = Signals::new("shortener", OBJECTIVE);
    let router = signals.watch(router);
    let running = Running::start(app.options.service.listen(7100), router, shutdown).await?;
    Ok(running.at_stop(async move {
        app.clicks.flush().await;
        tracing::info!("{signals}");
    }))
}
