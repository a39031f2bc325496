//! Load shedding and timeouts with voussoir's middleware, which suits these routes because their
//! requests are short and small.

use std::borrow::Cow;
use std::time::Duration;

use common::{ClientInfo, ServerOptions};
use http::request::Parts;
use voussoir::breaker::Bulkhead;
use voussoir::tower::{BulkheadLayer, TimeoutLayer};

/// The bulkhead has enough permits for this many clients to run `--client-requests` requests each.
/// Further requests would only wait for the CPU or the database.
const CLIENTS: u32 = 32;

/// The length of the bulkhead's queue. Even short requests have to queue if many arrive at once, so
/// the queue has room for as many requests as the server keeps open by default.
const QUEUE: u32 = 4096;

/// How long a request waits for a permit. It is long enough to outlast a disk stall. After a longer
/// wait, the user has moved on anyway.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// The timeout for a request that has a permit. It is longer than the database's timeout for one
/// statement, so that the database's more specific error comes first.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a bulkhead layer that limits concurrent requests, in total and (unless client limits are
/// off) per client. Also returns a timeout layer to put behind it, which bounds how long a request
/// holds its permit.
pub(super) fn layers(options: &ServerOptions) -> (BulkheadLayer, TimeoutLayer) {
    let share = u32::from(options.client_requests);
    let bulkhead = Bulkhead::builder(CLIENTS * share).queue(QUEUE, MAX_WAIT);

    let bulkhead = if options.no_client_limits {
        BulkheadLayer::new(bulkhead.build())
    } else {
        BulkheadLayer::by_key(bulkhead.max_per_key(share).build(), client)
    };
    (bulkhead, TimeoutLayer::new(TIMEOUT))
}

fn client(request: &Parts) -> Option<Cow<'_, str>> {
    Some(request.extensions.get::<ClientInfo>()?.client().as_str().into())
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::net::IpAddr;

    use axum::Router;
    use axum::body::Body;
    use axum::routing::get;
    use futures_util::future::join_all;
    use http::Request;
    use tower::ServiceExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_clients_hanging_requests_time_out_or_are_shed_and_do_not_block_other_clients() {
        let app = Router::new()
            .route("/hang", get(pending::<()>))
            .route("/", get(async || ()))
            .layer(layers(&ServerOptions::default()));
        let status = async |client: u8, path| {
            let client = ClientInfo::from(IpAddr::from([10, 0, 0, client]));
            let request = Request::get(path).extension(client).body(Body::empty()).unwrap();
            app.clone().oneshot(request).await.unwrap().status().as_u16()
        };

        let flood = join_all((0..300).map(|_| status(1, "/hang")));
        let office = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            join_all((0..1000).map(|_| status(2, "/"))).await
        };
        let (flood, office) = tokio::join!(flood, office);

        let count = |wanted| flood.iter().filter(|&&status| status == wanted).count();
        assert_eq!((count(504), count(503)), (8, 292));
        assert_eq!(office, [200; 1000]);
    }
}
