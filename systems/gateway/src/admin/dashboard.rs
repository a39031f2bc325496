//! The dashboard: a page, and the events that keep it up to date.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract;
use axum::response::IntoResponse;
use common::Page;
use serde_json::json;
use tokio::time::{MissedTickBehavior, interval};

use crate::proxy::state::State;
use crate::telemetry::request_metrics::BUCKETS;

/// The time between two samples.
const INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn page() -> Page {
    Page::new(
        "voussoir gateway",
        include_str!("dashboard/style.css"),
        include_str!("dashboard/page.html"),
        concat!(
            include_str!("dashboard/page.js"),
            include_str!("dashboard/paint.js"),
            include_str!("dashboard/flow.js"),
            include_str!("dashboard/why.js"),
            include_str!("dashboard/upstreams.js"),
            include_str!("dashboard/live.js"),
        ),
    )
    .with_primitives(&[
        ("RateLimitLayer", "gateway/src/route/rate_limits.rs"),
        ("PolicyLayer", "gateway/src/route.rs"),
        ("Balancer", "gateway/src/upstream/cluster.rs"),
    ])
}

pub(crate) async fn events(state: extract::State<Arc<State>>) -> impl IntoResponse {
    state.history.response(state.shutdown.draining.clone())
}

/// Takes a sample of the gateway's state for the dashboard once per `INTERVAL`. The samples contain
/// counters, from which the page computes rates and latencies.
pub(crate) async fn take_samples(state: Arc<State>) {
    let started = Instant::now();
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        ticks.tick().await;
        let snapshot = state.snapshot.load_full();
        let routes = snapshot.routes.iter().map(|route| {
            let id = &route.config.name;
            let metrics = &route.metrics;
            let breaker = route.policy.breaker().map(|breaker| breaker.state().name());
            json!({
                "id": id,
                "breaker": breaker,
                "in_flight": metrics.in_flight.get(),
                "calls": metrics.counts(),
            })
        });

        let sample = json!({
            "at": started.elapsed().as_millis(),
            "limits": BUCKETS,
            "requests": {
                "allowed": state.metrics.allowed.get(),
                "denied": state.metrics.denied.get(),
            },
            "version": env!("CARGO_PKG_VERSION"),
            "reloaded_at": state.metrics.reloaded_at.get(),
            "reload_failed": state.metrics.reload_failed.get() == 1,
            "errors": state.recent.errors(),
            "refused": state.recent.refused_clients(),
            "clients": snapshot.clients(),
            "upstreams": state.statuses(),
            "routes": routes.collect::<Vec<_>>(),
            "traffic": state.demo.as_ref().map(|demo| *demo.traffic.borrow()),
        });

        state.history.push(sample.to_string().into());
    }
}
