//! Responses on their way from an upstream to the client.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::Incoming;
use tower::BoxError;
use voussoir::tower::{CachedBody, TrackedBody};

use crate::connection::Connection;
use crate::request_log::Entry;
use crate::upstream::Upstream;

/// The data that an upstream sends.
///
/// If the client leaves, it is dropped, which closes the connection and does not count against the
/// upstream.
#[derive(Debug, Default)]
pub(crate) struct UpstreamBody {
    body: Option<Incoming>,
    connection: Option<Connection>,
    upstream: Option<Upstream>,
}

impl UpstreamBody {
    pub(crate) fn of(
        response: Response<Incoming>,
        connection: Connection,
        upstream: Upstream,
    ) -> Response<Self> {
        let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        response.map(|body| {
            if body.is_end_stream() && !is_upgrade {
                connection.release();
                return Self { upstream: Some(upstream), ..Self::default() };
            }
            Self { body: Some(body), connection: Some(connection), upstream: Some(upstream) }
        })
    }
}

impl Body for UpstreamBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Self { body, connection, upstream } = self.get_mut();
        let Some(body) = body else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(&mut *body).poll_frame(cx));
        match &frame {
            Some(Err(_)) => {
                if let (Some(_), Some(upstream)) = (connection.take(), upstream) {
                    upstream.metrics().unanswered.inc();
                }
            }
            // hyper does not poll a body again after `is_end_stream`.
            Some(Ok(_)) if !body.is_end_stream() => {}
            _ => {
                if let Some(connection) = connection.take() {
                    connection.release();
                }
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}

/// The body that the layers of a route return.
pub(crate) type RouteBody = CachedBody<TrackedBody<UpstreamBody>>;

/// The body of a response to a client.
#[derive(Debug)]
pub(crate) struct ResponseBody {
    source: Either<UnsyncBoxBody<Bytes, BoxError>, RouteBody>,
    /// The entry for the log, which is written at the end.
    entry: Option<Box<Entry>>,
}

impl ResponseBody {
    pub(crate) fn boxed(body: impl Body<Data = Bytes, Error = BoxError> + Send + 'static) -> Self {
        Self { source: Either::Left(body.boxed_unsync()), entry: None }
    }

    /// Writes an entry to the log when the body has ended or is dropped.
    pub(crate) fn with_entry(self, entry: Option<Box<Entry>>) -> Self {
        Self { entry, ..self }
    }

    /// Returns the upstream that sent the response.
    pub(crate) fn upstream(&self) -> Option<&Upstream> {
        match &self.source {
            Either::Left(_) => None,
            Either::Right(body) => body.get_ref()?.get_ref().upstream.as_ref(),
        }
    }
}

impl Default for ResponseBody {
    fn default() -> Self {
        Bytes::new().into()
    }
}

impl From<Bytes> for ResponseBody {
    fn from(bytes: Bytes) -> Self {
        Self::boxed(Full::new(bytes).map_err(Into::into))
    }
}

impl From<RouteBody> for ResponseBody {
    fn from(body: RouteBody) -> Self {
        Self { source: Either::Right(body), entry: None }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Self { source, entry } = self.get_mut();
        let frame = ready!(Pin::new(source).poll_frame(cx));
        if let (Some(entry), Some(Ok(frame))) = (entry, &frame) {
            entry.bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.source.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.source.size_hint()
    }
}
