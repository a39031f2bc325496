//! Transcoding: turns a REST request into a gRPC call, and the call's messages into JSON. The rules
//! are those of
//! [`google/api/http.proto`](https://github.com/googleapis/googleapis/blob/master/google/api/http.proto).
//!
//! This is middleware in the middle of a route. Authentication, rate limits, the cache, and
//! buffering come before it, and see the REST request. Retries and load balancing come after it,
//! and see an ordinary gRPC call. So an invalid request never reaches a server, and a retry
//! translates nothing twice.
//!
//! | Module | Contents |
//! |---|---|
//! | `api`, `template` | The bindings of a descriptor set, and which of them a request matches |
//! | `request`, `fields` | The request message, from the body, the query, and the path |
//! | `messages`, `response`, `status` | The server's messages and status, and their JSON |
//! | `json`, `raw_body` | The two formats of bodies |
//! | `offload` | Threads for large messages |

mod api;
mod fields;
mod json;
mod messages;
mod offload;
mod raw_body;
mod request;
mod response;
mod status;
mod template;
mod update_mask;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, FutureExt};
use http::header::{
    ACCEPT_ENCODING, ALLOW, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, TE,
    TRANSFER_ENCODING,
};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, Version};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::time::Instant;
use tower::{BoxError, Service};
use voussoir::tower::{PolicyLayer, RequestError};

use self::api::{Api, Binding, Match};
use self::json::Printer;
use self::offload::offload;
use self::request::Input;
pub(crate) use self::response::TranscodedBody;
pub(crate) use self::status::Status;
use crate::body::budget::{Charge, attach};
use crate::body::min_rate::MinRate;
use crate::body::request::RequestBody;
use crate::config::error::InvalidOption;
use crate::config::{Config, Transcode};
use crate::protocol::grpc::{self, RestRequest};
use crate::protocol::headers;
use crate::protocol::problem::Problem;
use crate::upstream::context::RequestContext;

/// A request message's buffer counts toward the client's memory limit at this multiple of its size.
/// The multiple is needed because these buffers move between threads, and each thread's allocator
/// holds on to freed buffers for a while.
const BUFFER_COST: usize = 3;

/// The extra bytes that each request message counts toward the client's memory limit. They cover
/// the send buffers, and the copy of the message's beginning that is kept for retries.
const SEND_COST: usize = 256 << 10;

/// The translator between a route's REST API and its gRPC services.
#[derive(Debug)]
pub(crate) struct Transcoder {
    api: Api,
    options: Transcode,
    printer: Printer,
    response_timeout: Duration,
    longest_pause: Duration,
    upload_rate: u32,
}

impl Transcoder {
    /// Reads the descriptor set. `section` locates the options in the configuration file for error
    /// messages.
    pub(crate) fn new(
        section: &str,
        options: &Transcode,
        config: &Config,
    ) -> Result<Self, InvalidOption> {
        Ok(Self {
            api: Api::load(options, section)?,
            options: options.clone(),
            printer: Printer::new(options),
            response_timeout: config.timeouts.response,
            longest_pause: config.timeouts.request_body,
            upload_rate: config.bounds.upload_rate,
        })
    }

    /// Returns the path of the gRPC method that a request would call.
    pub(crate) fn target(&self, method: &Method, path: &str) -> Result<&str, Problem> {
        let found = self.api.find(method, path).map_err(|allowed| unmatched(&allowed))?;
        Ok(self.api.bindings[found.index].target.path())
    }

    /// Returns whether a request is a gRPC call that may be forwarded unchanged. Forwarding is off
    /// by default, because such a call would bypass the routes that protect individual paths of the
    /// REST API.
    fn forwards<B>(&self, request: &Request<B>) -> bool {
        let service = request.uri().path().split('/').nth(1);
        let has_service = |name: &String| service == Some(name);
        let Transcode { forward_grpc, services, .. } = &self.options;

        *forward_grpc
            && grpc::is_call(request)
            && (services.is_empty() || services.iter().any(has_service))
    }

    async fn answer<F, B>(
        self: Arc<Self>,
        request: Request<RequestBody>,
        send: impl FnOnce(Request<RequestBody>) -> F,
    ) -> Result<Response<TranscodedBody<B>>, Status>
    where
        F: Future<Output = Result<Response<B>, RequestError>>,
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let (mut head, body) = request.into_parts();
        let Match { index, values } = match self.api.find(&head.method, head.uri.path()) {
            Ok(found) => found,
            Err(allowed) => return Ok(not_found(&allowed)),
        };

        let call = Call::new(self, index, &head)?;
        let message = call.encode(&head, values, body).await?;
        into_call(&mut head, call.binding());

        let response =
            send(Request::from_parts(head, message.into())).await.map_err(Problem::from)?;
        response::translate(call, response.map(|body| body.map_err(Into::into).boxed_unsync()))
            .await
    }
}

/// Passes a request to `next`, which must always be ready. If the route has a transcoder, a REST
/// request is first translated into a gRPC call, and a gRPC call is either forwarded unchanged or
/// rejected.
pub(crate) fn pass<S, B>(
    transcoder: Option<&Arc<Transcoder>>,
    request: Request<RequestBody>,
    next: &mut S,
) -> impl Future<Output = Result<Response<TranscodedBody<B>>, Problem>> + Send + use<S, B>
where
    S: Service<Request<RequestBody>, Response = Response<B>, Error = RequestError, Future: Send>,
    S: Clone + Send + 'static,
    B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let Some(transcoder) = transcoder.filter(|transcoder| !transcoder.forwards(&request)) else {
        let response = next.call(request);
        return Either::Left(response.map(|result| Ok(result?.map(TranscodedBody::Unchanged))));
    };

    if grpc::is_call(&request) {
        let problem = Problem::Unsupported("This route takes only JSON for this service.");
        return Either::Right(std::future::ready(Err(problem)).boxed());
    }

    let mut next = next.clone();
    let answer = Arc::clone(transcoder).answer(request, move |call| next.call(call));
    Either::Right(answer.map(|result| Ok(result.unwrap_or_else(Status::into_response))).boxed())
}

/// Makes a policy decide on retries and hedging by the method of the original REST request. The
/// gRPC call itself is always a `POST`, which would hardly ever be retried.
pub(crate) fn repeat_like_rest(policy: PolicyLayer) -> PolicyLayer {
    fn method(call: &Parts) -> &Method {
        call.extensions.get().map_or(&call.method, |rest: &RestRequest| &rest.method)
    }

    policy.idempotent(|call| method(call).is_idempotent()).hedge_if(|call| method(call).is_safe())
}

/// Rewrites an error response in the JSON format of the REST API's other errors, if `earlier` is
/// set. `earlier` is an error from middleware that runs before the transcoder, such as the rate
/// limiter.
///
/// Returns the `Problem` if the gateway itself has produced the error, either in that middleware or
/// in the transcoder.
pub(crate) fn explain<B: From<Bytes>>(
    response: &mut Response<B>,
    earlier: Option<Problem>,
) -> Option<Problem> {
    if let Some(problem) = earlier {
        Status::from(problem).write(response);
    }
    response.extensions().get::<Status>()?.problem
}

/// A REST request that has matched a binding, which maps an HTTP method and path to a gRPC method.
#[derive(Clone, Debug)]
struct Call {
    transcoder: Arc<Transcoder>,
    index: usize,
    context: Arc<RequestContext>,
    /// The deadline from the client's `Grpc-Timeout` header. The route's `Policy` enforces the
    /// deadline until the response headers arrive.
    deadline: Option<Instant>,
}

impl Call {
    fn new(transcoder: Arc<Transcoder>, index: usize, head: &Parts) -> Result<Self, Problem> {
        if transcoder.api.bindings[index].rpc.is_client_streaming() {
            return Err(Problem::Unsupported("This method takes a stream, so it needs gRPC."));
        }
        if head.headers.get(CONTENT_ENCODING).is_some_and(|coding| coding != "identity") {
            return Err(Problem::BadRequest("The body of the request must not be compressed."));
        }

        let context = head.extensions.get().cloned().expect("each request of a route has one");
        let deadline = grpc::timeout(&head.headers)?.and_then(|it| Instant::now().checked_add(it));
        Ok(Self { transcoder, index, context, deadline })
    }

    fn binding(&self) -> &Binding {
        &self.transcoder.api.bindings[self.index]
    }

    /// Reads the REST request's body, and returns the encoded request message, which becomes the
    /// body of the gRPC call.
    async fn encode(
        &self,
        head: &Parts,
        values: Vec<Vec<u8>>,
        body: RequestBody,
    ) -> Result<Bytes, Status> {
        let content_type = head.headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
        let input = Input {
            values,
            query: head.uri.query().unwrap_or_default().to_owned(),
            content_type: content_type.unwrap_or_default().to_owned(),
            body: self.read(body).await?,
        };

        let call = self.clone();
        offload(&self.context.client, input.len(), move || {
            let options = &call.transcoder.options;
            let _parsed = call.charge(input.memory(call.binding(), options)?)?;
            let message = input.into_message(call.binding(), options)?;

            let frame = messages::frame(&message, options.max_message).ok_or(Problem::TooLarge)?;
            let memory = call.charge(BUFFER_COST * frame.len() + SEND_COST)?;
            Ok(attach(frame, memory))
        })
        .await?
    }

    async fn read(&self, mut body: RequestBody) -> Result<Bytes, Problem> {
        let Transcoder { options, longest_pause, upload_rate, .. } = &*self.transcoder;
        // Buffer the body even if the route streams its requests, because we can only translate a
        // complete message.
        body.buffer(MinRate::new(*longest_pause, *upload_rate)).await?;

        let mut data = Vec::new();
        let memory = self.charge(0)?;
        loop {
            let length = (data.len() as u64).saturating_add(body.size_hint().lower());
            if length > options.max_message as u64 {
                return Err(Problem::TooLarge);
            }
            memory.grow_to(length.saturating_mul(BUFFER_COST as u64))?;
            data.reserve(length as usize - data.len());

            let Some(frame) = body.frame().await else { return Ok(attach(data.into(), memory)) };
            data.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
    }

    fn charge(&self, bytes: usize) -> Result<Charge, Problem> {
        self.context.account.charge(bytes as u64)
    }
}

/// Turns the head of a REST request into the head of a gRPC call. Most of the request's headers
/// become the call's metadata.
fn into_call(head: &mut Parts, binding: &Binding) {
    let method = std::mem::replace(&mut head.method, Method::POST);
    let uri = std::mem::replace(&mut head.uri, binding.target.clone());
    head.extensions.insert(RestRequest { method, uri });
    head.version = Version::HTTP_2;

    // Remove the client's gRPC headers, except for the timeout. With `grpc-accept-encoding`, for
    // example, the server could compress its response, which we could not translate.
    headers::remove_if(&mut head.headers, |name| {
        name.starts_with("grpc-") && name != grpc::TIMEOUT
    });
    // Remove headers whose names are valid in HTTP but not in gRPC, because a server may reject a
    // call that has such a header.
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    headers::remove_if(&mut head.headers, |name| !name.bytes().all(is_allowed));
    for name in [ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, EXPECT, TRANSFER_ENCODING] {
        head.headers.remove(name);
    }
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(grpc::MEDIA_TYPE));
    head.headers.insert(TE, HeaderValue::from_static("trailers"));
}

/// Returns the problem for a request that matches no binding. `allowed` lists the HTTP methods that
/// the request's path does support.
fn unmatched(allowed: &[&str]) -> Problem {
    if allowed.is_empty() { Problem::NoRoute } else { Problem::WrongMethod }
}

fn not_found<B>(allowed: &[&str]) -> Response<TranscodedBody<B>> {
    let mut response: Response<_> = Status::from(unmatched(allowed)).into_response();
    if let Some(methods) = allowed.join(", ").parse().ok().filter(|_| !allowed.is_empty()) {
        response.headers_mut().insert(ALLOW, methods);
    }
    response
}
