//! How and when the outcome of a response body is reported to a circuit breaker or a balancer.

use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};
use tower::{BoxError, Layer, ServiceExt, service_fn};
use voussoir_balance::{Algorithm, Backend, Balancer, EjectionOptions};
use voussoir_breaker::{BreakerEvent, BreakerState, CircuitBreaker, Deadline, Policy};
use voussoir_tower::{Balanced, PolicyLayer};

use super::clients::get;
use crate::support::now;

const MS: Duration = Duration::from_millis(1);

type LastFrame = fn() -> Result<Frame<Bytes>, BoxError>;

const DATA: LastFrame = || Ok(Frame::data(Bytes::from("end")));
const RESET: LastFrame = || Err("connection reset".into());
const DEADLINE_EXCEEDED: LastFrame =
    || Ok(Frame::trailers(HeaderMap::from_iter([("grpc-status".parse()?, 4.into())])));

/// Returns a response whose body is pending for `time`, and then ends with `last_frame`.
fn response(time: Duration, last_frame: LastFrame) -> Ready<Result<Response<Body>, BoxError>> {
    let end = Instant::now() + time;
    let frames = stream::once(async move {
        sleep_until(end).await;
        last_frame()
    });
    ready(Ok(Response::new(Body::new(StreamBody::new(frames)))))
}

fn policy() -> (Policy, CircuitBreaker) {
    let policy = Policy::builder()
        .timeout(Duration::from_secs(30))
        .breaker(CircuitBreaker::builder())
        .build()
        .unwrap();
    let breaker = policy.breaker().unwrap().clone();
    (policy, breaker)
}

async fn send(policy: Policy, request: Request<Body>, time: Duration, end: LastFrame) -> Body {
    let server = service_fn(move |_| response(time, end));
    Body::new(PolicyLayer::new(policy).layer(server).oneshot(request).await.unwrap().into_body())
}

/// Returns the numbers of successes and failures.
fn counts(breaker: &CircuitBreaker) -> (u64, u64) {
    let stats = breaker.stats();
    (stats.calls - stats.failures, stats.failures)
}

#[tokio::test(start_paused = true)]
async fn the_breaker_counts_each_success_and_each_failure_of_a_response_body_once() {
    // A body that is still running after 250 ms counts as a success. If it breaks later, it also
    // counts as a failure.
    let cases =
        [(249, DATA, (1, 0)), (251, DATA, (1, 0)), (249, RESET, (0, 1)), (251, RESET, (1, 1))];

    for (millis, end, (successes, failures)) in cases {
        // After an earlier failure, a background task also watches the body, so both that task and
        // the body's reader can report its success. The breaker must still count the success only
        // once.
        for earlier_failures in [0, 1] {
            let (policy, breaker) = policy();
            (0..earlier_failures).for_each(|_| breaker.try_acquire().unwrap().failure());

            let _ = send(policy, get("/"), millis * MS, end).await.collect().await;
            sleep(500 * MS).await;

            assert_eq!(counts(&breaker), (successes, failures + earlier_failures), "{millis} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_that_is_still_streaming_250_ms_after_the_headers_counts_as_a_success() {
    let (policy, breaker) = policy();
    let body = send(policy, get("/"), 5_000 * MS, DATA).await;

    sleep(200 * MS).await;
    tokio::spawn(body.collect());
    sleep(51 * MS).await;

    assert_eq!(counts(&breaker), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_half_open_breaker_closes_even_if_nobody_reads_the_probes_response_body() {
    let (policy, breaker) = policy();
    while let Ok(permit) = breaker.try_acquire() {
        permit.failure();
        sleep(100 * MS).await;
    }
    sleep(5_000 * MS).await;

    let _unread = send(policy, get("/"), 5_000 * MS, DATA).await;
    sleep(249 * MS).await;
    assert_eq!(breaker.state(), BreakerState::HalfOpen);
    sleep(2 * MS).await;
    assert_eq!(breaker.state(), BreakerState::Closed);
}

/// A background task reports the success of a body that nobody reads. If the task held a lock while
/// reporting, this observer would deadlock.
#[tokio::test(start_paused = true)]
async fn an_observer_may_read_the_response_body_whose_success_closes_the_breaker() {
    let unread: Arc<Mutex<Option<Body>>> = Arc::default();
    let slot = Arc::clone(&unread);
    let breaker = CircuitBreaker::builder().consecutive_failures(1).half_open_calls(1);
    let policy = Policy::builder().timeout(Duration::from_secs(30)).breaker(breaker).observer(
        move |event: &BreakerEvent| {
            if matches!(event, BreakerEvent::StateChanged { to: BreakerState::Closed, .. }) {
                let body = slot.lock().take().unwrap();
                now(body.collect()).unwrap();
            }
        },
    );
    let policy = policy.build().unwrap();
    policy.breaker().unwrap().try_acquire().unwrap().failure();
    sleep(5_000 * MS).await;

    let body = send(policy, get("/"), Duration::ZERO, DATA).await;
    *unread.lock() = Some(body);
    sleep(300 * MS).await;

    assert!(unread.lock().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_ends_at_the_callers_deadline_is_not_a_failure() {
    // A timeout slightly before the caller's deadline is not the server's fault, because the server
    // may round the deadline down. A much earlier timeout counts as a failure.
    for (millis, failures) in [(5_000, 0), (4_500, 0), (2_000, 1)] {
        let (policy, breaker) = policy();
        let mut request = get("/");
        request.extensions_mut().insert(Deadline::within(5_000 * MS));

        send(policy, request, millis * MS, DEADLINE_EXCEEDED).await.collect().await.unwrap();

        assert_eq!(counts(&breaker), (1, failures), "{millis} ms");
    }
}

/// Returns how many broken streams it takes to eject a backend. Each stream lasts 3 s, and the
/// caller starts reading it after `delay`.
async fn broken_streams_until_ejection(ejection: EjectionOptions, delay: Duration) -> u32 {
    let server = |end| service_fn(move |_: Request<Body>| response(3_000 * MS, end));
    let balancer = Balancer::builder(Algorithm::RoundRobin)
        .backends([Backend::new("broken", server(RESET)), Backend::new("well", server(DATA))])
        .ejection(ejection)
        .build()
        .unwrap();

    let mut broken = 0;
    while !balancer.backends()[0].ejected && broken < 20 {
        let response = Balanced::new(balancer.clone()).oneshot(get("/")).await.unwrap();
        sleep(delay).await;
        broken += u32::from(response.into_body().collect().await.is_err());
    }
    broken
}

#[tokio::test(start_paused = true)]
async fn a_slow_response_body_that_breaks_counts_as_one_failure_of_the_backend() {
    let ejection = EjectionOptions::default().failures(10);
    let broken = broken_streams_until_ejection(ejection, Duration::ZERO).await;

    // Nine can be enough, because the first stream may count twice. A slow body is first reported
    // as a success, which lowers the backend's failure score. When the body breaks, that amount is
    // added back, even if the score was already 0 and so was never lowered.
    assert!((9..=10).contains(&broken), "{broken}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_does_not_hide_a_broken_body_from_the_balancer() {
    let ejection = EjectionOptions::default().failures(1);

    assert_eq!(broken_streams_until_ejection(ejection, 2_000 * MS).await, 1);
}
