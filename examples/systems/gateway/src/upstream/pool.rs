//! Connections to one upstream, which stay open between requests.
//!
//! This pool connects before it reads the request. If that fails, the complete request can go to another
//! upstream, whatever its method and body.

mod connector;
mod dns;
mod endpoint;
mod http2;

use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use common::Error;
use http::request::Builder;
use http::{Request, Response, Version};
use http_body_util::{BodyExt, Collected, Limited};
use hyper::body::Incoming;
use tokio::sync::watch;
use tokio::time::timeout;

pub(crate) use self::connector::Body;
use self::connector::Connector;
use self::dns::Endpoints;
pub(crate) use self::endpoint::Connection;
use self::endpoint::Endpoint;
use crate::body::upload_progress::UploadProgress;
use crate::config::{self, Timeouts};
use crate::protocol::attempt_error::AttemptError;
use crate::protocol::problem::Problem;

/// The largest response to a request of the gateway itself, in bytes.
const MAX_FETCHED: usize = 4 << 20;

/// The connections to all addresses of one upstream.
#[derive(Debug)]
pub(crate) struct Pool {
    connector: Arc<Connector>,
    /// Starts with the first use, so that checking a configuration needs no network.
    endpoints: OnceLock<watch::Receiver<Endpoints>>,
    turn: AtomicUsize,
}

impl Pool {
    pub(crate) fn new(upstream: &config::Upstream, timeouts: &Timeouts) -> Result<Self, String> {
        let connector = Arc::new(Connector::new(upstream, timeouts)?);
        Ok(Self { connector, endpoints: OnceLock::new(), turn: AtomicUsize::new(0) })
    }

    pub(crate) fn timeouts(&self) -> &Timeouts {
        &self.connector.timeouts
    }

    /// Sends a request, and waits for the head of the response.
    pub(crate) fn send(
        self: Arc<Self>,
        mut request: Request<Body>,
    ) -> impl Future<Output = Result<(Response<Incoming>, Connection), AttemptError>> + Send {
        let upload = request.extensions().get::<Arc<UploadProgress>>().cloned();
        *request.version_mut() = Version::HTTP_11;
        // An `async fn` would store the request twice.
        async move {
            if self.connector.speaks_http2 {
                http2::translate(&mut request, self.connector.scheme())?;
            }
            loop {
                let (mut connection, is_reused) = self.connection().await?;
                let response = pin!(connection.send(request));
                let result = wait_for(response, upload.as_deref(), self.timeouts().response).await;
                let mut error = match result? {
                    Ok(response) => {
                        connection.note_response();
                        return Ok((response, connection));
                    }
                    Err(error) => error,
                };
                let problem = match error.take_message() {
                    // The upstream closed the idle connection before the request reached it.
                    Some(unsent) if is_reused => {
                        request = unsent;
                        continue;
                    }
                    Some(_) => Problem::ConnectFailed,
                    None if connection.retire_if_refused(error.error()) => Problem::Unprocessed,
                    None => upload.and_then(|it| it.problem()).unwrap_or(Problem::BadResponse),
                };
                return Err(AttemptError::new(problem, error.error()));
            }
        }
    }

    /// Sends a request of the gateway itself, and reads the whole response.
    pub(crate) async fn fetch(
        self: Arc<Self>,
        request: Builder,
        body: &'static [u8],
    ) -> Result<Response<Collected<Bytes>>, Error> {
        let (response, connection) = self.send(request.body(Body::Right(body.into()))?).await?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_FETCHED).collect().await?;
        connection.release();
        Ok(Response::from_parts(head, body))
    }

    /// Checks that one of the addresses accepts a new connection.
    pub(crate) async fn probe(&self) -> Result<(), AttemptError> {
        self.try_endpoints(0, |endpoint| async move { endpoint.connect().await.map(drop) }).await
    }

    /// Returns a connection to the address whose turn it is, and whether it was used before.
    async fn connection(&self) -> Result<(Connection, bool), AttemptError> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let open = self.endpoints().borrow().in_order(turn).next().and_then(Endpoint::reuse);
        match open {
            Some(connection) => Ok((connection, true)),
            None => Ok((Box::pin(self.try_endpoints(turn, Endpoint::open)).await?, false)),
        }
    }

    async fn try_endpoints<T, F: Future<Output = Result<T, AttemptError>>>(
        &self,
        turn: usize,
        connect: impl Fn(Arc<Endpoint>) -> F,
    ) -> Result<T, AttemptError> {
        let mut endpoints = self.endpoints().clone();
        // After the timeout, there is no endpoint to try.
        let _ = timeout(self.timeouts().connect, endpoints.wait_for(Endpoints::is_known)).await;
        let endpoints = endpoints.borrow().clone();
        let mut failure = endpoints.failure();
        // Copies the order, because a failure changes it.
        let in_order: Vec<_> = endpoints.in_order(turn).cloned().collect();
        for endpoint in in_order {
            match connect(endpoint).await {
                Ok(connection) => return Ok(connection),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn endpoints(&self) -> &watch::Receiver<Endpoints> {
        self.endpoints.get_or_init(|| dns::follow(Arc::clone(&self.connector)))
    }
}

/// Waits for a response for at most `patience` after the client has sent the last part of its body.
async fn wait_for<F: Future>(
    mut response: Pin<&mut F>,
    upload: Option<&UploadProgress>,
    patience: Duration,
) -> Result<F::Output, Problem> {
    let mut left = patience;
    loop {
        if let Ok(response) = timeout(left, response.as_mut()).await {
            return Ok(response);
        }
        let upload = upload.ok_or(Problem::ResponseTimeout)?;
        left = upload.time_left(patience)?;
    }
}
