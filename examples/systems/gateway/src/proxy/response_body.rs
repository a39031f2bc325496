//! Responses on their way from an upstream to the client.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Either, Full};
use tower::BoxError;

use crate::proxy::request_record::RequestRecord;
use crate::proxy::send_timeout;
use crate::route::RouteBody;
use crate::telemetry::log_entry::End;

/// The body of a response to a client.
#[derive(Debug)]
pub(crate) struct ResponseBody {
    source: Either<UnsyncBoxBody<Bytes, BoxError>, RouteBody>,
    record: Option<Box<RequestRecord>>,
}

impl ResponseBody {
    pub(crate) fn boxed(body: impl Body<Data = Bytes, Error = BoxError> + Send + 'static) -> Self {
        Self { source: Either::Left(body.boxed_unsync()), record: None }
    }

    /// Completes the record, and keeps it until the body is dropped.
    pub(crate) fn with_record(self, mut record: Box<RequestRecord>) -> Self {
        if self.is_end_stream() {
            record.entry.end = End::Complete;
        }
        Self { record: Some(record), ..self }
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
        Self { source: Either::Right(body), record: None }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Self { source, record } = self.get_mut();
        let polled = Pin::new(&mut *source).poll_frame(cx);
        let is_http2 = send_timeout::note_poll(polled.is_ready());
        let (Some(record), Poll::Ready(frame)) = (record, &polled) else { return polled };
        match frame {
            Some(Ok(frame)) => {
                record.entry.bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
                if let Some(trailers) = frame.trailers_ref() {
                    record.note_grpc(trailers);
                }
                if frame.is_trailers() || source.is_end_stream() {
                    record.entry.end = End::Complete;
                }
            }
            Some(Err(error)) => record.note_broken_body(&**error),
            None => record.entry.end = End::Complete,
        }
        match record.running.as_ref().filter(|_| is_http2) {
            Some(running) => polled.map_ok(|frame| frame.map_data(|data| running.until_sent(data))),
            None => polled,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.source.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.source.size_hint()
    }
}
