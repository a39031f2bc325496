//! The body of a response from an upstream.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Response, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tower::BoxError;

use crate::protocol::attempt_error::with_sources;
use crate::protocol::grpc;
use crate::telemetry::request_metrics::RequestMetrics;
use crate::upstream::pool::Connection;

/// The data that an upstream sends.
///
/// If the client disconnects, this body is dropped, which closes an HTTP/1.1 connection or resets
/// an HTTP/2 stream. That does not count as a failure of the upstream.
#[derive(Debug, Default)]
pub(crate) struct UpstreamBody(Option<Box<Unread>>);

#[derive(Debug)]
struct Unread {
    body: Incoming,
    connection: Connection,
    metrics: Arc<RequestMetrics>,
}

impl UpstreamBody {
    pub(crate) fn of(
        response: Response<Incoming>,
        connection: Connection,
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
        response.map(|body| Self(Some(Box::new(Unread { body, connection, metrics }))))
    }
}

impl Body for UpstreamBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Some(Unread { body, metrics, .. }) = self.0.as_deref_mut() else {
            return Poll::Ready(None);
        };

        let frame = ready!(Pin::new(&mut *body).poll_frame(cx).map_err(BoxError::from));
        if let Some(Ok(frame)) = &frame
            && let Some(cause) = frame.trailers_ref().and_then(grpc::failure)
        {
            metrics.count_late_failure(cause);
        }

        match &frame {
            Some(Err(error)) => metrics.count_late_failure(with_sources(&**error)),
            // Keep the connection only while more frames follow. We cannot wait for `None` to
            // release it, because hyper stops polling a body once `is_end_stream` is true.
            Some(Ok(_)) if !body.is_end_stream() => {}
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
