//! Open-loop traffic with random arrivals, for the simulated network.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Version};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep_until};

use crate::network::Network;

/// A period with a constant average request rate.
#[derive(Clone, Copy)]
pub(crate) struct Phase {
    pub(crate) seconds: u32,
    pub(crate) per_second: u32,
}

impl Network {
    /// Runs the phases one after the other, and returns the percentage of failed requests in each.
    pub(crate) async fn failed_percent<const N: usize>(
        &self,
        phases: [Phase; N],
        request: fn() -> Request<Body>,
    ) -> [f64; N] {
        let mut started = Vec::new();
        for phase in phases {
            let start = Instant::now();
            let length = Duration::from_secs(phase.seconds.into());

            let mut requests = Vec::new();
            let mut next = random_gap(phase.per_second);
            while next < length {
                sleep_until(start + next).await;
                requests.push(tokio::spawn(self.clone().time(request())));
                next += random_gap(phase.per_second);
            }

            sleep_until(start + length).await;
            started.push(requests);
        }

        let mut percentages = [0.0; N];
        for (percent, requests) in percentages.iter_mut().zip(started) {
            let times = try_join_all(requests).await.unwrap();
            let failed = times.iter().filter(|time| **time == Duration::MAX).count();
            *percent = 100.0 * failed as f64 / times.len() as f64;
        }
        percentages
    }
}

/// Returns the time between two arrivals of a Poisson process.
fn random_gap(per_second: u32) -> Duration {
    Duration::from_secs_f64(-(1.0 - fastrand::f64()).ln() / f64::from(per_second))
}

pub(crate) fn get_root() -> Request<Body> {
    Request::new(Body::empty())
}

pub(crate) fn post() -> Request<Body> {
    Request::post("/").body(Body::empty()).unwrap()
}

pub(crate) fn grpc(body: Body) -> Request<Body> {
    let request = Request::post("/test.Service/Call").version(Version::HTTP_2);
    request.header("content-type", "application/grpc").body(body).unwrap()
}
