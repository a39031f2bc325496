//! The body of a response from an upstream.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tower::BoxError;

use crate::body::min_rate::MinRate;
use crate::protocol::attempt_error::with_sources;
use crate::protocol::grpc;
use crate::telemetry::request_metrics::RequestMetrics;
use crate::upstream::pool::Connection;

/// The content types of streams that may be silent for any time.
const EVENT_STREAMS: [&str; 2] = ["text/event-stream", grpc::MEDIA_TYPE];

/// The data that an upstream sends.
///
/// If the client leaves, it is dropped, which closes the connection and does not count against the
/// upstream.
#[derive(Debug, Default)]
pub(crate) struct UpstreamBody(Option<Box<Unread>>);

#[derive(Debug)]
struct Unread {
    body: Incoming,
    connection: Connection,
    min_rate: Option<MinRate>,
    metrics: Arc<RequestMetrics>,
}

impl UpstreamBody {
    pub(crate) fn of(
        response: Response<Incoming>,
        connection: Connection,
        longest_pause: Duration,
        metrics: Arc<RequestMetrics>,
    ) -> Response<Self> {
        if response.version() == Version::HTTP_2
            && let Some(cause) = grpc::failure(response.headers())
        {
            metrics.count_late_failure(cause);
        }
        if response.is_end_stream() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            connection.release();
            return response.map(|_| Self(None));
        }
        let kind = response.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
        let may_pause = EVENT_STREAMS.iter().any(|stream| kind.starts_with(stream.as_bytes()));
        let min_rate = (!may_pause).then(|| MinRate::new(longest_pause, 0));
        response.map(|body| Self(Some(Box::new(Unread { body, connection, min_rate, metrics }))))
    }
}

impl Body for UpstreamBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Some(Unread { body, min_rate, metrics, .. }) = self.0.as_deref_mut() else {
            return Poll::Ready(None);
        };
        let frame = match Pin::new(&mut *body).poll_frame(cx).map_err(BoxError::from) {
            Poll::Ready(frame) => frame,
            Poll::Pending if min_rate.as_mut().is_some_and(|min_rate| min_rate.is_late(cx)) => {
                Some(Err("no more data within `timeouts.response_body`".into()))
            }
            Poll::Pending => return Poll::Pending,
        };
        if let Some(Ok(frame)) = &frame
            && let Some(cause) = frame.trailers_ref().and_then(grpc::failure)
        {
            metrics.count_late_failure(cause);
        }
        match &frame {
            Some(Err(error)) => metrics.count_late_failure(with_sources(&**error)),
            // hyper does not poll a body again after `is_end_stream`.
            Some(Ok(frame)) if !body.is_end_stream() => {
                if let Some(min_rate) = min_rate {
                    min_rate.note_bytes(frame.data_ref().map_or(0, Bytes::len));
                }
            }
            _ => {
                if let Some(unread) = self.0.take() {
                    unread.connection.release();
                }
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|unread| unread.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |unread| unread.body.size_hint())
    }
}
