//! Tests the clients from the guide's chapter "Call an API with a quota" against response bodies
//! that never end, over real sockets.

use std::error::Error;
use std::io;
use std::time::Duration;

use axum::{Router, body::Body, extract::Path, routing::get};
use futures_util::{FutureExt, StreamExt, stream};
use reqwest_middleware::{ClientBuilder, ClientWithMiddleware};
use tokio::net::TcpListener;
use tokio::time::{self, Instant, sleep, timeout};
use voussoir::breaker::{Policy, PolicyRegistry, Retry};
use voussoir::tower::PolicyLayer;

use crate::service::SECOND;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The seconds between two events of a stream that trickles.
const TRICKLES: u32 = 5;
const STALLS: u32 = 86_400;

#[derive(Clone)]
struct Estimate(u32);

#[derive(Clone, Hash)]
struct Tenant;

/// Reads an endless stream that sends an event every `gap` seconds. Returns the number of seconds
/// until reading fails, or `None` if it has not failed after 20 minutes.
async fn seconds_until_error(client: &ClientWithMiddleware, gap: u32) -> Result<Option<u64>> {
    let events = async |Path(gap): Path<u32>| {
        let event = move |()| sleep(gap * SECOND).map(|()| io::Result::Ok(": ping\n\n"));
        ([("content-type", "text/event-stream")], Body::from_stream(stream::repeat(()).then(event)))
    };
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/{gap}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, Router::new().route("/{gap}", get(events))).into_future());

    // Pause time only after the response has arrived. A paused clock would skip ahead while the
    // client connects.
    let response = client.get(url).send().await?;
    time::pause();
    let start = Instant::now();
    let result = timeout(1_200 * SECOND, response.text()).await;
    let seconds = start.elapsed().as_secs();
    time::resume();

    Ok(result.ok().map(|_| seconds))
}

#[tokio::test]
async fn the_batch_client_times_out_on_a_body_that_stalls_or_trickles() -> Result<()> {
    let policy = Policy::batch(120 * SECOND).build()?;
    let plain =
        ClientBuilder::new(reqwest::Client::new()).with(PolicyLayer::new(policy.clone())).build();
    as_shown_in! { "src/guide/quota.md":
        let layer = PolicyLayer::new(policy)
            .cost(|request| request.extensions.get().map_or(1, |&Estimate(tokens)| tokens))
            .idempotent(|_| true)
            .body_timeout(Duration::from_mins(1));
        let http = reqwest::Client::builder().timeout(Duration::from_mins(10)).build()?;
        let client = ClientBuilder::new(http).with(layer).build();
    }

    for (gap, limit) in [(STALLS, 60), (TRICKLES, 600)] {
        let seconds = seconds_until_error(&client, gap).await?;
        assert!(seconds.is_some_and(|seconds| seconds <= limit), "{seconds:?}");
        assert_eq!(seconds_until_error(&plain, gap).await?, None);
    }
    Ok(())
}

#[tokio::test]
async fn the_crawler_times_out_on_a_body_that_stalls_or_trickles() -> Result<()> {
    as_shown_in! { "src/guide/quota.md":
        let policy = Policy::builder()
            .timeout(Duration::from_mins(10))
            .attempt_timeout(Duration::from_secs(30))
            .retry(Retry::default())
            .pause_on_refusal()
            .rate_limit_max_wait(Duration::MAX);
        let layer = PolicyLayer::by_host(PolicyRegistry::new(policy, 10_000)?);
    }
    let plain = ClientBuilder::new(reqwest::Client::new()).with(layer.clone()).build();
    as_shown_in! { "src/guide/quota.md":
        let http = reqwest::Client::builder().timeout(Duration::from_mins(1)).build()?;
        let client = ClientBuilder::new(http).with(layer).build();
    }

    for gap in [STALLS, TRICKLES] {
        let seconds = seconds_until_error(&client, gap).await?;
        assert!(seconds.is_some_and(|seconds| seconds <= 60), "{seconds:?}");
        assert_eq!(seconds_until_error(&plain, gap).await?, None);
    }
    Ok(())
}

#[tokio::test]
async fn endless_keep_alive_events_hit_the_reqwest_timeout_but_not_the_body_timeout() -> Result<()>
{
    let policy = Policy::builder().timeout(20 * SECOND).build()?;
    let only_body_timeout = PolicyLayer::new(policy.clone()).body_timeout(60 * SECOND);
    let plain = ClientBuilder::new(reqwest::Client::new()).with(only_body_timeout).build();
    as_shown_in! { "src/guide/quota.md":
        let layer = PolicyLayer::new(policy)
            .key(|request| request.extensions.get::<Tenant>().cloned())
            .hold_through_body()
            .body_timeout(Duration::from_mins(1));
        let http = reqwest::Client::builder()
            .timeout(Duration::from_mins(10))
            .retry(reqwest::retry::never())
            .build()?;
        let client = ClientBuilder::new(http).with(layer).build();
    }

    let seconds = seconds_until_error(&client, TRICKLES).await?;
    assert!(seconds.is_some_and(|seconds| seconds <= 600), "{seconds:?}");
    assert_eq!(seconds_until_error(&plain, TRICKLES).await?, None);
    Ok(())
}
