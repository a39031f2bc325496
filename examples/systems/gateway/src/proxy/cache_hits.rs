//! Charges the memory of large cache hits. A hit keeps its whole body alive, even after the cache has evicted it. All
//! readers of a body share one copy, so only the first one is charged.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::FutureExt;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tower::BoxError;

use crate::body::budget::{Account, Charge};
use crate::body::spool::BLOCK;
use crate::protocol::problem::Problem;
use crate::proxy::response_body::Content;
use crate::route::RouteBody;

/// The charges for the stored bodies that are being sent, by the addresses of their data.
#[derive(Debug, Default)]
pub(super) struct CacheHits(Mutex<HashMap<usize, Weak<Charge>>>);

impl CacheHits {
    /// Charges a body if it is a large hit. No server has worked for it, so it can still be rejected.
    pub(super) fn charge(
        &self,
        mut body: RouteBody,
        account: &Account,
    ) -> Result<Content, Problem> {
        let length = if body.get_ref().is_none() { body.size_hint().lower() } else { 0 };
        if length <= BLOCK as u64 {
            return Ok(Content::Route(body));
        }

        let first = body.frame().now_or_never().and_then(|frame| frame?.ok()?.into_data().ok());
        let first = first.ok_or(Problem::BadResponse)?;
        let memory = self.share(first.as_ptr().addr(), length, account)?;
        Ok(Content::boxed(Hit { first: Some(first), rest: body, _memory: memory }))
    }

    fn share(
        &self,
        address: usize,
        length: u64,
        account: &Account,
    ) -> Result<Arc<Charge>, Problem> {
        let mut charges = self.0.lock();
        if let Some(charge) = charges.get(&address).and_then(Weak::upgrade) {
            return Ok(charge);
        }

        let charge = Arc::new(account.charge(length)?);
        charges.retain(|_, charge| charge.strong_count() > 0);
        charges.insert(address, Arc::downgrade(&charge));
        Ok(charge)
    }
}

struct Hit {
    first: Option<Bytes>,
    rest: RouteBody,
    _memory: Arc<Charge>,
}

impl Body for Hit {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match self.first.take() {
            Some(data) => Poll::Ready(Some(Ok(Frame::data(data)))),
            None => Pin::new(&mut self.rest).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let first = self.first.as_ref().map_or(0, Bytes::len);
        SizeHint::with_exact(first as u64 + self.rest.size_hint().lower())
    }
}
