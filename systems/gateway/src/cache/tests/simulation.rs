//! The cache in front of simulated servers, compared with the same servers without a cache.
//! voussoir-sim generates and runs the faults, and checks the `NoHarm` and `Recovery` properties.

#[path = "../../../../../tests/composition/caches/workload.rs"]
mod workload;

use axum::body::Body;
use http::{Method, Request};
use http_body_util::BodyExt;
use voussoir_sim::{Call, CallKind, Cluster, ServerError};

use self::workload::{Mode, STALE_TIME, Workload, simulate, with_callers};
use super::origin::{Origin, reply};
use crate::protocol::problem::Problem;

fn client(workload: Workload, servers: Cluster) -> impl AsyncFn(Call) -> bool {
    let time = servers.timeout();
    let grace = match workload.mode {
        Mode::Plain => String::new(),
        Mode::Refresh => format!(", stale-while-revalidate={}", STALE_TIME.as_secs()),
        Mode::StaleIfError => format!(", stale-if-error={}", STALE_TIME.as_secs()),
    };

    let origin = Origin::new(move |request, _| {
        let servers = servers.clone();
        let call = *request.extensions().get::<Call>().unwrap();
        let headers = format!("cache-control: max-age={}{grace}", workload.ttl.as_secs());
        async move {
            match servers.call(call).await {
                Ok(()) => Ok(reply(200, &headers, "page")),
                Err(ServerError::Status { code, .. }) => Ok(reply(code, "", "page")),
                Err(_) => Err(Problem::ConnectFailed),
            }
        }
    });

    with_callers(workload, time, async move |call| {
        let method = if call.kind() == CallKind::Post { Method::POST } else { Method::GET };
        let request = Request::builder().method(method).uri(format!("/{}", workload.key(call)));
        let request = request.extension(call).body(Body::empty()).unwrap();

        let Ok(response) = origin.call(request).await else { return false };
        response.status().is_success() && response.into_body().collect().await.is_ok()
    })
}

#[test]
fn the_cache_does_no_harm_and_recovers_in_99_percent_of_outages() {
    // Seed 10 fails without request collapsing.
    simulate(test_support::size(10..20, 0..300), client);
}
