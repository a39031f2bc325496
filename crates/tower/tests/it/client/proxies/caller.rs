//! The clients, set up as the page of `PolicyLayer` recommends, and without their own retries.

use std::net::SocketAddr;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use reqwest_middleware::{ClientBuilder, ClientWithMiddleware};
use tonic::transport::Endpoint;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, Layer, ServiceExt};
use voussoir_breaker::{Backoff, Policy, Retry};
use voussoir_tower::{PolicyLayer, ReplayBody};

use crate::client::clients::{ClientError, boxed};
use crate::raw_codec::Raw;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Client {
    HyperHttp1,
    HyperHttp2,
    ReqwestHttp1,
    ReqwestHttp2,
    Tonic,
}

impl Client {
    pub(super) const ALL: [Self; 5] =
        [Self::HyperHttp1, Self::HyperHttp2, Self::ReqwestHttp1, Self::ReqwestHttp2, Self::Tonic];

    pub(super) fn is_http2(self) -> bool {
        !matches!(self, Self::HyperHttp1 | Self::ReqwestHttp1)
    }
}

type Transport = BoxCloneSyncService<Request<Body>, Response<Body>, ClientError>;

pub(super) enum Caller {
    Hyper(Transport, String),
    Reqwest(ClientWithMiddleware, String),
    Tonic(Transport),
}

impl Caller {
    pub(super) fn bare(client: Client, server: SocketAddr) -> Self {
        let url = format!("http://{server}");
        match client {
            Client::HyperHttp1 | Client::HyperHttp2 => {
                let mut connector = HttpConnector::new();
                connector.set_nodelay(true);
                let mut builder = legacy::Client::builder(TokioExecutor::new());
                builder.http2_only(client.is_http2()).retry_canceled_requests(false);
                Self::Hyper(boxed(builder.build(connector)), url)
            }
            Client::ReqwestHttp1 | Client::ReqwestHttp2 => {
                let mut builder = reqwest::Client::builder().retry(reqwest::retry::never());
                if client.is_http2() {
                    builder = builder.http2_prior_knowledge();
                }
                Self::Reqwest(builder.no_proxy().build().unwrap().into(), url)
            }
            Client::Tonic => {
                let channel = Endpoint::from_shared(url).unwrap().connect_lazy();
                let to_tonic = |request: Request<Body>| request.map(tonic::body::Body::new);
                Self::Tonic(boxed(channel.map_request(to_tonic)))
            }
        }
    }

    pub(super) fn with_layer(client: Client, server: SocketAddr) -> Self {
        let policy = Policy::builder()
            .timeout(Duration::from_secs(30))
            .attempt_timeout(Duration::from_secs(10))
            .retry(Retry::new(Backoff::exponential(Duration::from_millis(50)).jitter()));
        let layer = PolicyLayer::new(policy.build().unwrap());
        let wrap = |transport: Transport| {
            let convert = |request: Request<ReplayBody<Body>>| request.map(Body::new);
            boxed(layer.layer(transport.map_request(convert)))
        };

        match Self::bare(client, server) {
            Self::Hyper(transport, url) => Self::Hyper(wrap(transport), url),
            Self::Reqwest(client, url) => {
                Self::Reqwest(ClientBuilder::from_client(client).with(layer).build(), url)
            }
            Self::Tonic(transport) => Self::Tonic(wrap(transport)),
        }
    }

    /// Sends a payment, which succeeds if a backend sends it back.
    pub(super) async fn pay(&self, id: usize) -> Result<(), BoxError> {
        let payment = format!("payment {id}");
        let answer = self.post(payment.clone()).await?;
        if answer == payment { Ok(()) } else { Err(format!("the answer is {answer:?}").into()) }
    }

    async fn post(&self, text: String) -> Result<Bytes, BoxError> {
        match self {
            Self::Hyper(transport, url) => {
                let request = Request::post(url).body(text.into())?;
                Ok(transport.clone().oneshot(request).await?.collect().await?.to_bytes())
            }
            Self::Reqwest(client, url) => {
                Ok(client.post(url).body(reqwest::Body::wrap(text)).send().await?.bytes().await?)
            }
            Self::Tonic(transport) => {
                let from_tonic = |request: Request<tonic::body::Body>| request.map(Body::new);
                let mut client =
                    tonic::client::Grpc::new(transport.clone().map_request(from_tonic));
                client.ready().await?;
                let request = tonic::Request::new(text.into());
                Ok(client.unary(request, "/shop.Orders/Pay".parse()?, Raw).await?.into_inner())
            }
        }
    }
}
