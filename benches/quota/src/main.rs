//! Sends a batch to an nginx whose rate limit the clients do not know, and prints the table of `docs/COMPARE.md`.
//!
//! Each peer has the options that its documentation shows.

mod nginx;

use std::error::Error;
use std::thread;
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

use self::nginx::{Nginx, Refusal};

const CALLS: u32 = 500;
const WORKERS: usize = 32;
const PER_SECOND: u32 = 20;

/// An outage begins after this time, and lasts as long.
const OUTAGE: Duration = Duration::from_secs(10);

type BoxError = Box<dyn Error + Send + Sync>;

#[derive(Clone, Copy)]
struct Scene {
    refusal: Refusal,
    burst: u32,
    has_outage: bool,
}

fn main() -> Result<(), BoxError> {
    let mut scenes = Vec::new();
    for refusal in [Refusal::RetryAfter, Refusal::Status(429), Refusal::Status(503)] {
        scenes.extend([20, 0].map(|burst| Scene { refusal, burst, has_outage: false }));
    }
    scenes.push(Scene { refusal: Refusal::Status(503), burst: 20, has_outage: true });

    // The scenes mostly wait, so they run concurrently.
    let threads: Vec<_> = scenes.into_iter().map(|it| thread::spawn(move || play(it))).collect();

    println!(
        "| nginx | Burst | Client | Failed calls | Requests per call | Time | Time / least time |"
    );
    println!("|---|---|---|---|---|---|---|");
    for thread in threads {
        println!("{}", thread.join().expect("no scene panics")?.join("\n"));
    }
    Ok(())
}

/// Returns the row of each client.
#[tokio::main(flavor = "current_thread")]
async fn play(scene: Scene) -> Result<Vec<String>, BoxError> {
    let client = Client::builder().no_proxy().build()?;
    let batch = PolicyLayer::new(Policy::batch(Duration::from_secs(10)).build()?);
    let backoff = ExponentialBackoff::builder().build_with_max_retries(3);
    let retry = RetryTransientMiddleware::new_with_policy(backoff);

    let mut rows = vec![
        measure(scene, "voussoir, `Policy::batch`", through(&client, batch)).await?,
        measure(scene, "reqwest-retry", through(&client, retry)).await?,
        measure(scene, "backon", async |url| with_backon(&client, url, false).await).await?,
    ];

    if scene.refusal == Refusal::RetryAfter {
        let obedient = async |url: &str| with_backon(&client, url, true).await;
        rows.push(measure(scene, "backon, with `Retry-After`", obedient).await?);

        let policy = Policy::builder()
            .timeout(Duration::from_secs(30))
            .attempt_timeout(Duration::from_secs(10))
            .retry(Retry::default());
        let plain = through(&client, PolicyLayer::new(policy.build()?));
        rows.push(measure(scene, "voussoir, only `Retry::default`", plain).await?);
    }
    Ok(rows)
}

/// Sends the batch to a new server, and returns its row. `call` returns whether it has succeeded.
async fn measure(
    scene: Scene,
    name: &str,
    call: impl AsyncFn(&str) -> bool,
) -> Result<String, BoxError> {
    let Scene { refusal, burst, has_outage } = scene;
    let mut nginx = Nginx::start(PER_SECOND, burst, refusal)?;
    let url = nginx.url();

    let batch = async {
        let start = Instant::now();
        let calls = stream::iter(0..CALLS).map(|_| call(&url));
        let results: Vec<bool> = calls.buffer_unordered(WORKERS).collect().await;
        Ok((results, start.elapsed().as_secs_f64()))
    };
    let outage = async {
        if !has_outage {
            return Ok(());
        }
        tokio::time::sleep(OUTAGE).await;
        nginx.stop_for(OUTAGE).await
    };
    let ((results, seconds), ()) = tokio::try_join!(batch, outage)?;

    let failed = results.iter().filter(|&&is_ok| !is_ok).count();
    let requests = nginx.requests()? as f64 / f64::from(CALLS);
    let ratio = seconds / scene.least_seconds();
    let server = scene.server();
    Ok(format!(
        "| {server} | {burst} | {name} | {failed} | {requests:.2} | {seconds:.1} s | {ratio:.2} |"
    ))
}

impl Scene {
    fn server(self) -> String {
        let outage = if self.has_outage { ", stopped for 10 s" } else { "" };
        match self.refusal {
            Refusal::RetryAfter => format!("429, `Retry-After`{outage}"),
            Refusal::Status(status) => format!("{status}{outage}"),
        }
    }

    fn least_seconds(self) -> f64 {
        // After each start of the server, the first call and the burst need no wait.
        let outages = u32::from(self.has_outage);
        let waiting_calls = CALLS - (1 + outages) * (1 + self.burst);
        f64::from(waiting_calls) / f64::from(PER_SECOND) + (OUTAGE * outages).as_secs_f64()
    }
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
