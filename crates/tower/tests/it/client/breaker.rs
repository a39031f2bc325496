//! Circuit breakers: what counts as a failure, and probes that are dropped.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::task::yield_now;
use tower::{BoxError, Layer, Service, ServiceExt, service_fn};
use voussoir_breaker::BreakerState;
use voussoir_tower::{FailureCause, ReplayBody};

use super::clients::{get, hyper, poll_and_drop, with_breaker};
use super::server::{Reply, TestServer};

/// Sends a request through a breaker and returns the state of the breaker.
async fn state_after(reply: Reply) -> BreakerState {
    let server = TestServer::start([reply]).await;
    let (layer, breaker) = with_breaker(1);
    let client = layer.layer(hyper());
    let _ = client.oneshot(get(&server.url())).await;
    assert_eq!(server.count(), 1);
    breaker.state()
}

#[tokio::test]
async fn client_errors_do_not_open_the_breaker() {
    for status in [400, 401, 403, 404, 409, 422, 429, 499, 501] {
        assert_eq!(state_after(Reply::Status(status)).await, BreakerState::Closed, "{status}");
    }
    let refusal = Reply::RetryAfter(503, "1".into());
    assert_eq!(state_after(refusal).await, BreakerState::Closed);
}

#[tokio::test]
async fn server_errors_open_the_breaker() {
    for status in [408, 500, 502, 503, 504] {
        assert_eq!(state_after(Reply::Status(status)).await, BreakerState::Open, "{status}");
    }
    assert_eq!(state_after(Reply::Reset).await, BreakerState::Open);
}

#[tokio::test]
async fn a_refused_request_does_not_reach_the_server() {
    let server = TestServer::start([]).await;
    let (layer, breaker) = with_breaker(1);
    breaker.try_acquire().unwrap().failure();
    let client = layer.layer(service_fn(|_: Request<_>| async {
        Err::<Response<Body>, _>(BoxError::from("reached"))
    }));
    let error = client.oneshot(get(&server.url())).await.unwrap_err();
    assert!(matches!(error.cause, FailureCause::Open(_)), "{error}");
    assert!(error.retry_after().is_some());
}

/// A gRPC server that needs several polls for the head, the message, and the trailers.
async fn answer(_: Request<ReplayBody<Body>>) -> Result<Response<Body>, BoxError> {
    yield_now().await;
    yield_now().await;
    let trailers = HeaderMap::from_iter([("grpc-status".parse()?, "0".parse()?)]);
    let frames = [Frame::data(Bytes::from_static(&[0; 5])), Frame::trailers(trailers)];
    let frames = stream::iter(frames).then(|frame| async {
        yield_now().await;
        Ok::<_, BoxError>(frame)
    });
    let body = Body::new(StreamBody::new(frames));
    Ok(Response::builder().header("content-type", "application/grpc").body(body)?)
}

#[tokio::test(start_paused = true)]
async fn a_half_open_breaker_settles_if_its_probe_is_dropped() {
    let mut completed = 0;
    for polls in 0..20 {
        let (layer, breaker) = with_breaker(1);
        let mut client = layer.layer(service_fn(answer));
        breaker.try_acquire().unwrap().failure();
        tokio::time::advance(Duration::from_secs(10)).await;
        let probe = async {
            let response = client.ready().await?.call(Request::new(Body::empty())).await?;
            Ok::<_, BoxError>(response.into_body().collect().await?)
        };
        completed += u32::from(poll_and_drop(probe, polls).await);
        let response =
            client.ready().await.unwrap().call(Request::new(Body::empty())).await.unwrap();
        response.into_body().collect().await.unwrap();
        assert_eq!(breaker.state(), BreakerState::Closed, "dropped after {polls} polls");
    }
    assert!((1..19).contains(&completed), "{completed}");
}
