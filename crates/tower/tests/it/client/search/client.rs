//! Sends the calls of a randomly generated test scenario (`Scene`) through the layers and one of
//! the HTTP client libraries.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use fastrand::Rng;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use http::{Method, Request, Response, StatusCode, header};
use http_body::Body as _;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use reqwest_middleware::ClientWithMiddleware;
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;
use tower::util::MapFutureLayer;
use tower::{BoxError, Layer, ServiceExt};
use voussoir_balance::{Algorithm, Backend, Balancer};
use voussoir_tower::{Balanced, Layered, PolicyLayer, ReplayBody, ReqwestService};

use super::Scene;
use super::body::{Content, TRAILER, grpc_message};
use super::calls::Call;
use super::layers::Layers;
use crate::client::clients::{HttpClient, boxed};
use crate::raw_codec::Raw;
use crate::support::one_of;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Library {
    Hyper,
    Reqwest,
    ReqwestMiddleware,
    Tonic,
}

#[derive(Debug)]
#[expect(dead_code, reason = "some fields are only kept alive, or printed")]
pub(super) enum Outcome {
    /// A response whose body has ended without an error.
    Response {
        is_success: bool,
        content: Content,
        body: Option<Body>,
    },
    Error(BoxError),
}

impl Outcome {
    pub(super) fn is_success(&self) -> bool {
        matches!(self, Self::Response { is_success: true, .. })
    }
}

pub(super) struct Client {
    origin: String,
    stack: Stack,
    /// The balancer, which has no backends if the scene does not use `Balanced`.
    balancer: Balancer<HttpClient>,
}

enum Stack {
    Http(Layered<PolicyLayer, HttpClient>),
    Grpc(Layered<PolicyLayer, HttpClient>),
    Middleware(ClientWithMiddleware),
}

impl Client {
    pub(super) fn new(
        scene: &Arc<Scene>,
        layers: &Layers,
        server: SocketAddr,
        random: &mut Rng,
    ) -> Self {
        let origin = format!("http://{server}");
        let layer = layers.layer.clone();
        let balancer = Balancer::builder(Algorithm::RoundRobin).build().unwrap();

        // All backends lead to the same server, but each has its own connections.
        let mut maybe_balanced = || {
            if random.bool() {
                return service(scene, &origin);
            }
            for id in 0..random.u8(1..=3) {
                balancer.insert(Backend::new(id.to_string(), service(scene, &origin)));
            }
            boxed(Balanced::new(balancer.clone()))
        };

        let stack = match scene.library {
            Library::Hyper | Library::Reqwest => Stack::Http(layer.layer(maybe_balanced())),
            Library::Tonic => Stack::Grpc(layer.layer(maybe_balanced())),
            Library::ReqwestMiddleware => {
                let client = reqwest_middleware::ClientBuilder::new(reqwest(scene));
                Stack::Middleware(client.with(layer).build())
            }
        };
        Self { origin, stack, balancer }
    }

    pub(super) fn calls_in_flight(&self) -> u64 {
        self.balancer.backends().iter().map(|backend| backend.in_flight).sum()
    }

    /// Waits until the call's start time, makes the call, and reads its response to the end.
    pub(super) async fn send(&self, call: &Call) -> Outcome {
        sleep(call.start).await;

        let exchange = async {
            match &self.stack {
                Stack::Http(service) => {
                    let request =
                        self.request(call).map(|()| Body::new(call.upload.clone().play()));
                    read(service.clone().oneshot(request).await?.map(Body::new)).await
                }
                Stack::Middleware(client) => {
                    let request = self.request(call).map(|()| reqwest_body(call));
                    let response = client.execute(request.try_into()?).await?;
                    read(Response::from(response).map(Body::new)).await
                }
                Stack::Grpc(service) => self.call_grpc(service.clone(), call).await,
            }
        };

        match timeout(call.patience.unwrap_or(Duration::MAX), exchange).await {
            Ok(result) => result.unwrap_or_else(Outcome::Error),
            Err(elapsed) => Outcome::Error(elapsed.into()),
        }
    }

    fn request(&self, call: &Call) -> Request<()> {
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(format!("{}{}", self.origin, call.path()))
            // Over HTTP/1, hyper sends trailers only if they were announced in `Trailer`, and only
            // to peers that accept them in `TE`.
            .header(header::TE, "trailers")
            .header(header::TRAILER, TRAILER);

        // Without this header, hyper would assume that a `GET` of unknown length has no body.
        if call.method == Method::GET && !call.upload.has_known_length {
            request = request.header(header::TRANSFER_ENCODING, "chunked");
        }
        request.body(()).unwrap()
    }

    async fn call_grpc(
        &self,
        service: Layered<PolicyLayer, HttpClient>,
        call: &Call,
    ) -> Result<Outcome, BoxError> {
        let service = service.map_request(|request: Request<_>| request.map(Body::new));
        let mut client = tonic::client::Grpc::with_origin(service, self.origin.parse()?);

        // Strip the gRPC length prefix from each message, because tonic adds that prefix itself.
        let messages = stream::iter(call.upload.parts.clone()).then(async |(pause, message)| {
            sleep(pause).await;
            message.slice(grpc_message(&[]).len()..)
        });
        client.ready().await?;
        let request = tonic::Request::new(messages);
        let mut replies = client.streaming(request, call.path().parse()?, Raw).await?.into_inner();

        let mut content = Content::default();
        while let Some(message) = replies.message().await? {
            content.data.extend(grpc_message(&message));
        }
        let trailers = replies.trailers().await?.unwrap_or_default();
        content.trailer = trailers.into_headers().remove(TRAILER);
        Ok(Outcome::Response { is_success: true, content, body: None })
    }
}

async fn read(response: Response<Body>) -> Result<Outcome, BoxError> {
    let is_success = response.status() == StatusCode::OK;
    let mut body = response.into_body();
    let content = Content::read(&mut body).await?;
    Ok(Outcome::Response { is_success, content, body: Some(body) })
}

/// Returns the call's request body, as in-memory bytes if `call.upload` can be represented that
/// way. In-memory bodies test a separate code path, because the layer does not have to record them
/// for retries.
fn reqwest_body(call: &Call) -> reqwest::Body {
    let body = call.upload.clone().play();
    if body.size_hint().exact().is_some() && call.upload.announces_end && !call.upload.breaks {
        Bytes::from(call.upload.content().data).into()
    } else {
        reqwest::Body::wrap(body)
    }
}

/// Returns a new HTTP client that uses `scene.library` and has its own connections.
fn service(scene: &Arc<Scene>, origin: &str) -> HttpClient {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let connector = MapFutureLayer::new(unreliable_connecting(scene)).layer(connector);

    match scene.library {
        Library::Hyper => {
            let mut builder = hyper_util::client::legacy::Client::builder(TokioExecutor::new());
            boxed(builder.http2_only(scene.is_http2).build(connector))
        }
        Library::Reqwest | Library::ReqwestMiddleware => boxed(ReqwestService::new(reqwest(scene))),
        Library::Tonic => {
            let endpoint = Endpoint::from_shared(origin.to_owned()).unwrap();
            let channel = endpoint.connect_with_connector_lazy(connector);
            boxed(channel.map_request(|request: Request<ReplayBody<Body>>| {
                request.map(tonic::body::Body::new)
            }))
        }
    }
}

fn reqwest(scene: &Arc<Scene>) -> reqwest::Client {
    let builder = reqwest::Client::builder()
        .no_proxy()
        .retry(reqwest::retry::never())
        .connector_layer(MapFutureLayer::new(unreliable_connecting(scene)));
    let builder = if scene.is_http2 { builder.http2_prior_knowledge() } else { builder };
    builder.build().unwrap()
}

/// Returns a function that wraps connection attempts. It delays some attempts at random, and while
/// `scene.has_faults()` is true, it also makes some fail.
fn unreliable_connecting<F, T, E>(
    scene: &Arc<Scene>,
) -> impl Fn(F) -> BoxFuture<'static, Result<T, BoxError>> + Clone + use<F, T, E>
where
    F: Future<Output = Result<T, E>> + Send + 'static,
    E: Into<BoxError>,
{
    let scene = Arc::clone(scene);
    move |connecting| {
        let mut random = scene.random();
        let delay = Duration::from_millis(one_of(&mut random, [0, 0, 0, 8, 16, 24]));
        let is_unlucky = random.u8(..8) == 0;
        let scene = Arc::clone(&scene);

        Box::pin(async move {
            sleep(delay).await;
            // Check for faults only now. If the caller gives up, tonic suspends the attempt until
            // the next call, which may come after the faults have ended.
            if is_unlucky && scene.has_faults() {
                return Err(io::Error::from(io::ErrorKind::ConnectionRefused).into());
            }
            connecting.await.map_err(Into::into)
        })
    }
}
