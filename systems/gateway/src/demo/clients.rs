//! The simulated clients of the demo. The gateway trusts their `X-Forwarded-For` header, so each
//! client gets its own rate limit.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use common::Shutdown;
use http::Request;
use http::header::HOST;
use tokio::sync::watch;
use tokio::time::sleep;

use super::Traffic;
use crate::config::{Timeouts, Upstream};
use crate::upstream::pool::Pool;

/// Each client's average number of requests per second, and its API key. The last two clients
/// exceed the default rate limit, but one of them has an API key with a higher limit.
const CLIENTS: [(f64, Option<&str>); 6] =
    [(5.0, None), (7.0, None), (4.0, None), (6.0, None), (26.0, Some("demo")), (26.0, None)];

const PATHS: [&str; 4] = ["/news", "/orders", "/orders/42", "/search"];

/// Starts all clients, which send their requests to `gateway`.
pub(crate) fn start(
    gateway: SocketAddr,
    traffic: &watch::Sender<Traffic>,
    timeouts: &Timeouts,
    shutdown: &Shutdown,
) {
    let url = format!("http://{gateway}").parse().expect("a valid URL");
    let server = Upstream { url, ..Upstream::default() };
    let gateway = Arc::new(Pool::new(&server, timeouts).expect("no TLS"));

    for (number, (rate, key)) in (1..).zip(CLIENTS) {
        shutdown.spawn(run(Arc::clone(&gateway), traffic.subscribe(), number, rate, key));
    }
}

/// Sends requests without waiting for the responses.
async fn run(
    gateway: Arc<Pool>,
    mut traffic: watch::Receiver<Traffic>,
    number: u64,
    rate: f64,
    key: Option<&str>,
) {
    let started = Instant::now();
    // The client's request rate follows a sine wave with this period, which differs for each
    // client.
    let period = Duration::from_secs(11 + 6 * number);

    for path in PATHS.into_iter().cycle() {
        let level = traffic.wait_for(|level| *level != Traffic::Off).await.map(|level| *level);
        let Ok(level) = level else { return };
        let factor = if level == Traffic::Busy { 4.0 } else { 1.0 };
        let phase = started.elapsed().div_duration_f64(period) * std::f64::consts::TAU;
        let pause = rand::random_range(0.4..1.6) / (rate * factor * (1.0 + 0.6 * phase.sin()));
        sleep(Duration::from_secs_f64(pause)).await;

        let mut request = Request::get(path)
            .header(HOST, "gateway")
            .header("x-forwarded-for", format!("192.0.2.{number}"));
        if let Some(key) = key {
            request = request.header("x-api-key", key);
        }

        tokio::spawn(Arc::clone(&gateway).fetch(request, &[]));
    }
}
