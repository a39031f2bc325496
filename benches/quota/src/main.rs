//! Sends a batch to an nginx whose rate limit the clients do not know, and prints the table of `docs/COMPARE.md`.
//!
//! Each peer has the options that its documentation shows.

mod nginx;

use std::error::Error;
use std::time::{Duration, Instant};

use backon::{ExponentialBuilder, Retryable};
use futures_util::{StreamExt, stream};
use reqwest::Client;
use reqwest::header::RETRY_AFTER;
use reqwest_middleware::{ClientBuilder, Middleware};
use reqwest_retry::RetryTransientMiddleware;
use reqwest_retry::policies::ExponentialBackoff;
use voussoir::breaker::{Policy, Retry};
use voussoir::tower::PolicyLayer;

use self::nginx::Nginx;

const CALLS: u32 = 500;
const WORKERS: usize = 32;
const PER_SECOND: u32 = 20;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::builder().no_proxy().build()?;

    println!("| Burst | Client | Failed calls | Requests per call | Time | Time / least time |");
    println!("|---|---|---|---|---|---|");
    for burst in [20, 0] {
        let batch = PolicyLayer::new(Policy::batch(Duration::from_secs(10)).build()?);
        measure(burst, "voussoir, `Policy::batch`", through(&client, batch)).await?;

        let plain = PolicyLayer::new(
            Policy::builder()
                .timeout(Duration::from_secs(30))
                .attempt_timeout(Duration::from_secs(10))
                .retry(Retry::default())
                .build()?,
        );
        measure(burst, "voussoir, only `Retry::default`", through(&client, plain)).await?;

        let backoff = ExponentialBackoff::builder().build_with_max_retries(3);
        let retry = RetryTransientMiddleware::new_with_policy(backoff);
        measure(burst, "reqwest-retry", through(&client, retry)).await?;

        for (name, obeys) in [("backon", false), ("backon, with `Retry-After`", true)] {
            measure(burst, name, async |url| with_backon(&client, url, obeys).await).await?;
        }
    }
    Ok(())
}

/// Sends the batch to a new server, and prints its row. `call` returns whether it has succeeded.
async fn measure(burst: u32, name: &str, call: impl AsyncFn(&str) -> bool) -> std::io::Result<()> {
    let nginx = Nginx::start(PER_SECOND, burst)?;
    let url = nginx.url();

    let start = Instant::now();
    let calls = stream::iter(0..CALLS).map(|_| call(&url));
    let results: Vec<bool> = calls.buffer_unordered(WORKERS).collect().await;
    let seconds = start.elapsed().as_secs_f64();

    let failed = results.iter().filter(|&&is_ok| !is_ok).count();
    let requests = nginx.requests()? as f64 / f64::from(CALLS);
    // The first call and the burst need no wait.
    let ratio = seconds * f64::from(PER_SECOND) / f64::from(CALLS - 1 - burst);
    println!("| {burst} | {name} | {failed} | {requests:.2} | {seconds:.1} s | {ratio:.2} |");
    Ok(())
}

fn through(client: &Client, middleware: impl Middleware) -> impl AsyncFn(&str) -> bool {
    let client = ClientBuilder::new(client.clone()).with(middleware).build();
    async move |url| {
        client.get(url).send().await.is_ok_and(|response| response.status().is_success())
    }
}

async fn with_backon(client: &Client, url: &str, obeys_retry_after: bool) -> bool {
    // The error is the wait that the server has asked for.
    let attempt = || async {
        let response = client.get(url).send().await.map_err(|_| None)?;
        if response.status().is_success() {
            return Ok(());
        }

        let header = response.headers().get(RETRY_AFTER);
        Err(header.and_then(|value| value.to_str().ok()?.parse().ok()).map(Duration::from_secs))
    };

    let call = attempt.retry(ExponentialBuilder::default());
    call.adjust(|asked, backoff| asked.filter(|_| obeys_retry_after).or(backoff)).await.is_ok()
}
