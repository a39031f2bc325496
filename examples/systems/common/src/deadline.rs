//! The time until a response must start. Without it, slow clients could use up all connections. An upload
//! can take hours, because each part of its body extends the time.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tower::ServiceExt;

use crate::Problem;

/// The longest pause in a request body, and the time for the response after its end.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The lowest average speed of a request body, in bytes per second.
const MIN_SPEED: f64 = 16.0 * 1024.0;

#[derive(Clone, Copy)]
struct Progress {
    deadline: Instant,
    waits_for_client: bool,
}

/// Returns the response of `app`, or 408 if the client is too slow, or 503 if `app` is too slow.
pub(crate) async fn respond(app: Router, request: Request) -> Response {
    let start = Progress { deadline: Instant::now() + TIMEOUT, waits_for_client: false };
    let (progress, latest) = watch::channel(start);
    let mut response = app.oneshot(request.map(|body| WatchedBody { body, progress }));
    loop {
        let Progress { deadline, waits_for_client } = *latest.borrow();
        if deadline <= Instant::now() {
            return late(waits_for_client).into_response();
        }
        if let Ok(Ok(response)) = timeout_at(deadline, &mut response).await {
            return response;
        }
    }
}

fn late(waits_for_client: bool) -> Problem {
    if waits_for_client {
        let detail = format!("The body must arrive with at least {MIN_SPEED} bytes per second.");
        Problem::new(StatusCode::REQUEST_TIMEOUT, "slow-body", detail)
    } else {
        Problem::unavailable(format_args!("no response within {TIMEOUT:?}"))
    }
}

struct WatchedBody {
    body: Body,
    progress: watch::Sender<Progress>,
}

impl HttpBody for WatchedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let next = Pin::new(&mut self.body).poll_frame(context);
        let earned = match &next {
            Poll::Pending => Duration::ZERO,
            Poll::Ready(Some(Ok(frame))) if !self.body.is_end_stream() => {
                Duration::from_secs_f64(frame.data_ref().map_or(0, Bytes::len) as f64 / MIN_SPEED)
            }
            Poll::Ready(_) => TIMEOUT,
        };
        self.progress.send_modify(|progress| {
            progress.deadline = (progress.deadline + earned).min(Instant::now() + TIMEOUT);
            progress.waits_for_client = next.is_pending();
        });
        next
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt, stream};
    use tokio::time::sleep;

    use super::*;

    /// Sends a part each second for 100 s to a handler that then works. Returns the status and its time.
    async fn upload(part: usize, seconds_of_work: u64) -> (u16, u64) {
        let work = async move |_: Bytes| sleep(Duration::from_secs(seconds_of_work)).await;
        let parts = stream::iter(0..100).then(move |_| async move {
            sleep(Duration::from_secs(1)).await;
            Ok::<_, axum::Error>(vec![0; part])
        });
        let start = Instant::now();
        let request = Request::new(Body::from_stream(parts));
        let response = respond(Router::new().fallback(work), request).await;
        (response.status().as_u16(), start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_for_the_response_begins_after_a_long_upload() {
        assert_eq!(upload(15_000, 29).await, (200, 129));
        assert_eq!(upload(15_000, 31).await, (503, 130));
    }

    #[tokio::test(start_paused = true)]
    async fn one_byte_per_second_is_too_slow() {
        assert_eq!(upload(1, 0).await, (408, 30));
    }
}
