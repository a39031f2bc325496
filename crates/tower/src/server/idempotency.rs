//! The way of a request with an idempotency key: it claims the key in a store, and then runs, waits, or gets a
//! stored response.

pub(crate) mod body;
mod record;
mod request;
pub(crate) mod table;

use std::borrow::Cow;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, panic};

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response};
use http_body::Body;
use tower::util::Oneshot;
use tower::{BoxError, Layer, Service};
use tracing::Instrument;
use voussoir_core::{Claim, IdempotencyStore};

use self::body::BufferedBody;
use self::request::{IDEMPOTENCY_KEY, fingerprint, hash, unquote_key};
use crate::request_fn::KeyFn;
use crate::response_future::ResponseFuture;
use crate::server::refusal::{Refusal, RefusalReason};
use crate::service::Layered;

/// The longest pause between two questions of a waiting repeat to the store.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Runs a request with an `Idempotency-Key` only once, and answers its repeats with the same response.
///
/// ```
/// use axum::{Router, routing::post};
/// # mod voussoir { pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::tower::{IdempotencyLayer, IdempotencyTable};
///
/// /// The account that an earlier layer has authenticated.
/// struct Account(String);
///
/// // 256 MiB of responses, and at most 4 MiB for each account.
/// let responses = IdempotencyTable::new(256 << 20, 4 << 20);
/// let once = IdempotencyLayer::by_key(responses, |request| {
///     Some(request.extensions.get::<Account>()?.0.as_str().into())
/// });
/// let app: Router = Router::new().route("/payments", post(|| async { "paid" })).layer(once.required());
/// ```
///
/// An [`IdempotencyTable`](crate::IdempotencyTable) serves one process. For several processes, use the
/// `SharedIdempotencyTable` of `voussoir::redis`. Both keep responses for 24 hours, and refuse new keys when they
/// are full. So **put authentication or a rate limit in front of the layer**.
///
/// # What does a client get?
///
/// | Request | Answer |
/// |---|---|
/// | the first one with its key | runs to its end, also if the client leaves |
/// | a repeat while the first one runs | waits for the first one |
/// | a later repeat | the same status, headers, and body, and `Idempotent-Replayed: true` |
/// | a repeat after a response that was a stream or [too large](Self::max_response) | status 409 |
/// | the same key with another method, path, query, or body | status 422 |
/// | a new key if the store is full, or any key if it is down | status 503 |
/// | several keys, or a key that is not 1 to 255 printable ASCII characters | status 400 |
/// | a key, and a body that is [too large](Self::max_request) | status 413 |
/// | no key | runs, unless a key is [`required`](Self::required) |
/// | `GET`, `HEAD`, `OPTIONS`, or `TRACE` | always runs |
///
/// [`Refusal`] shows how to add a body to the errors.
///
/// The layer follows the IETF draft "The Idempotency-Key HTTP Header Field", with two differences. Repeats wait
/// instead of getting status 409. Keys without quotes are valid, because many clients send them. The handler always
/// sees the key without quotes.
///
/// # Which responses are kept?
///
/// Responses with status 2xx, 3xx, and 4xx are final, except for 401, 403, 408, 409, 425, and 429. After all other
/// responses, errors, and panics, the next repeat runs. Stripe also keeps status 500. With this layer, a
/// handler that answers 500 must leave no effect behind, or recognize the key itself.
///
/// # What is guaranteed?
///
/// While the process and the store work, requests with the same key run one at a time, and none runs after a final
/// response. But **a request runs again if its response was not stored**: the process can die after the handler
/// has had its effect, and a store can lose its data.
///
/// For an effect that happens exactly once, commit the client and the key in the same transaction as the effect, and
/// look for them first. The chapter "Make a payment endpoint safe to retry" of the guide has such a program.
///
/// # Order
///
/// Requests should pass compression → authentication → rate limit → timeout → this layer → bulkhead → handler.
///
/// A timeout in front of the layer ends the wait of a client, but never interrupts the handler. A handler that hangs
/// keeps its key, so give its calls their own timeouts. Compression behind the layer turns responses into streams.
///
/// # What it does not do
///
/// * **gRPC and trailers.** Repeats get no trailers, and the errors of gRPC have status 200.
/// * **Delay a shutdown.** Each handler runs in its own task. If its client has left, the server does not wait for it.
#[derive(Clone)]
pub struct IdempotencyLayer {
    store: Arc<dyn IdempotencyStore>,
    client: Arc<KeyFn>,
    is_required: bool,
    max_request: usize,
    max_response: usize,
}

impl IdempotencyLayer {
    /// Keeps responses in `store`, separately for each client. A client never sees the responses of another one.
    ///
    /// `client` returns a name that stays the same, such as the id of an account. Do not use a token or a cookie:
    /// after its renewal, the client would look new, and its request would run twice. Requests with a key but
    /// without a client get status 401.
    pub fn by_key(
        store: impl IdempotencyStore,
        client: impl Fn(&Parts) -> Option<Cow<'_, str>> + Send + Sync + 'static,
    ) -> Self {
        let (store, client) = (Arc::new(store), Arc::new(client));
        Self { store, client, is_required: false, max_request: 2 << 20, max_response: 64 << 10 }
    }

    /// Answers requests without a key with status 400.
    pub fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// Sets the largest body of a request with a key, 2 MiB by default. The layer reads it before the handler runs.
    pub fn max_request(self, bytes: usize) -> Self {
        Self { max_request: bytes, ..self }
    }

    /// Sets the largest response that is kept, with its headers, 64 KiB by default.
    pub fn max_response(self, bytes: usize) -> Self {
        Self { max_response: bytes, ..self }
    }

    /// Answers a request that has or needs a key. Calls `run` only if the store grants the key.
    async fn run_once<A, B, E: Send + 'static, F>(
        self,
        request: Request<A>,
        run: impl FnOnce(Request<BufferedBody<A>>) -> F,
    ) -> Result<Result<Response<BufferedBody<B>>, E>, RefusalReason>
    where
        A: Body<Data = Bytes, Error: Into<BoxError>>,
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
        F: Future<Output = Result<Response<B>, E>> + Send + 'static,
    {
        let (mut head, body) = request.into_parts();
        let key = unquote_key(&mut head.headers).ok_or(RefusalReason::IdempotencyKeyInvalid)?;
        let client = hash(&*(self.client)(&head).ok_or(RefusalReason::KeyMissing)?);
        // Before the claim, so that an upload that stalls does not block its repeats.
        let mut body = BufferedBody::new(body);
        let fingerprint = fingerprint(&head, body.read(self.max_request).await?);

        let (key, size) = (hash(key), self.max_response.saturating_add(fingerprint.len()));
        let mut pause = Duration::from_millis(2);
        let keep = loop {
            match self.store.claim(&client, &key, size).await {
                Claim::Granted(keep) => break keep,
                Claim::Running => tokio::time::sleep(pause).await,
                Claim::Stored(record) => return record::replay(&record, &fingerprint).map(Ok),
                _ => return Err(RefusalReason::Overloaded),
            }
            pause = MAX_PAUSE.min(pause * 2);
        };

        let response = run(Request::from_parts(head, body));
        let work = async move {
            let mut response = response.await?.map(BufferedBody::new);
            if record::is_final(response.status()) {
                keep(record::new(&fingerprint, &mut response, self.max_response).await).await;
            }
            Ok(response)
        };
        // A task continues if the client leaves, which is when clients repeat their requests.
        tokio::spawn(work.in_current_span()).await.map_err(|error| match error.try_into_panic() {
            Ok(panic) => panic::resume_unwind(panic),
            Err(_shutdown) => RefusalReason::Overloaded,
        })
    }
}

impl<S> Layer<S> for IdempotencyLayer {
    type Service = Layered<Self, S>;

    fn layer(&self, inner: S) -> Self::Service {
        Layered { layer: self.clone(), inner }
    }
}

impl<S, A, B> Service<Request<A>> for Layered<IdempotencyLayer, S>
where
    S: Service<Request<BufferedBody<A>>, Response = Response<B>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    A: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<BufferedBody<B>>;
    type Error = S::Error;
    type Future = ResponseFuture<BufferedBody<B>, S::Error>;

    /// Always ready: repeats do not need the service, and must not hold it while they wait.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<A>) -> Self::Future {
        let service = self.inner.clone();
        let uses_key = self.layer.is_required || request.headers().contains_key(IDEMPOTENCY_KEY);
        if request.method().is_safe() || !uses_key {
            let response = Oneshot::new(service, request.map(BufferedBody::new));
            return ResponseFuture::new(async { Ok(response.await?.map(BufferedBody::new)) });
        }
        let answer = self.layer.clone().run_once(request, |request| Oneshot::new(service, request));
        let refusal = |reason| match reason {
            RefusalReason::Overloaded => Ok(Refusal::for_a_moment(reason).response(false)),
            _ => Ok(Refusal::new(reason, None).response(false)),
        };
        ResponseFuture::new(async move { answer.await.unwrap_or_else(refusal) })
    }
}

impl fmt::Debug for IdempotencyLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdempotencyLayer").finish_non_exhaustive()
    }
}
