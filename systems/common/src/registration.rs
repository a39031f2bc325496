//! Service discovery: a system tells a gateway where it listens, for as long as it runs.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use http::header::{AUTHORIZATION, HOST};
use http::uri::{Authority, Scheme};
use http::{Method, Request, Uri};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::Error;

/// How often the registration is renewed. This is much shorter than a lease, because a gateway that
/// has restarted does not know about the system until the next renewal.
const INTERVAL: Duration = Duration::from_secs(1);

/// The timeout for requests to the gateway.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long to keep serving after deregistering, for requests that the gateway has sent just
/// before.
const LAST_REQUESTS: Duration = Duration::from_millis(200);

/// The options for service discovery, which [`main`](crate::main) adds to a system's command line.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Registration {
    /// URL of the gateway cluster to register with, such as
    /// `http://127.0.0.1:9090/services/CLUSTER`
    #[arg(long, value_name = "URL", value_parser = cluster, requires = "register_token")]
    pub register: Option<Uri>,
    /// Token that the gateway requires for registering with this cluster
    #[arg(long, value_name = "TOKEN", env = "REGISTER_TOKEN", hide_env_values = true)]
    pub register_token: Option<String>,
}

fn cluster(text: &str) -> Result<Uri, &'static str> {
    let url = text.parse().ok().filter(|url: &Uri| {
        let name = url.path().strip_prefix("/services/");
        let has_cluster = name.is_some_and(|name| !name.is_empty() && !name.contains('/'));
        url.scheme() == Some(&Scheme::HTTP) && has_cluster
    });
    url.ok_or("expected the console of a gateway and a cluster: http://HOST:PORT/services/CLUSTER")
}

impl Registration {
    /// Registers this server's `address` with the gateway, and keeps trying while the gateway is
    /// down. Returns a future that ends the registration, or `None` if `--register` is not set.
    pub(crate) async fn start(
        self,
        address: SocketAddr,
    ) -> Option<impl Future<Output = ()> + use<>> {
        // Give each process a new id, so that the gateway does not count the failures of the
        // previous process against the new one.
        let id = format!("{:08x}", RandomState::new().hash_one(address) as u32);

        let (cluster, token) = self.register.zip(self.register_token)?;
        let mut lease = Lease { cluster, token, id, address, last_result: None };
        lease.renew().await;

        let stop = CancellationToken::new();
        let task = tokio::spawn(lease.keep(stop.clone()));
        Some(async move {
            stop.cancel();
            let _ = task.await;
        })
    }
}

struct Lease {
    cluster: Uri,
    token: String,
    id: String,
    address: SocketAddr,
    last_result: Option<Result<(), String>>,
}

impl Lease {
    async fn keep(mut self, stop: CancellationToken) {
        // Only cancel the sleep, never a renewal. A canceled renewal could still reach the gateway
        // after the `DELETE`, and register the system again.
        while stop.run_until_cancelled(sleep(INTERVAL)).await.is_some() {
            self.renew().await;
        }

        match self.send(Method::DELETE).await {
            Ok(()) => sleep(LAST_REQUESTS).await,
            Err(error) => tracing::warn!("cannot leave {}: {error}", self.cluster),
        }
    }

    /// Renews the lease, and logs the result if it differs from the previous one.
    async fn renew(&mut self) {
        let result = self.send(Method::PUT).await.map_err(|error| error.to_string());
        match &result {
            _ if self.last_result.as_ref() == Some(&result) => {}
            Ok(()) => tracing::info!(id = self.id, "registered at {}", self.cluster),
            Err(error) => tracing::warn!("cannot register at {}: {error}", self.cluster),
        }
        self.last_result = Some(result);
    }

    async fn send(&self, method: Method) -> Result<(), Error> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}/{}", self.cluster.path(), self.id))
            .header(HOST, self.cluster.authority().map_or("", Authority::as_str))
            .header(AUTHORIZATION, format!("Bearer {}", self.token))
            .body(json!({ "port": self.address.port() }).to_string())?;

        let exchange = async { exchange(self.connect().await?, request).await };
        timeout(TIMEOUT, exchange).await.map_err(|_| format!("no answer within {TIMEOUT:?}"))?
    }

    /// Connects to the gateway from the IP address on which the system listens, because the gateway
    /// sends its requests to the address that a registration comes from.
    async fn connect(&self) -> Result<TcpStream, Error> {
        let host = self.cluster.host().unwrap_or_default();
        let own = self.address.ip();
        let name = format!("{host}:{}", self.cluster.port_u16().unwrap_or(80));
        // Choose a gateway address with the same IP version as the address on which the system
        // listens. Either version works for a system that listens on `[::]`, because such a socket
        // also accepts IPv4.
        let fits = |gateway: &SocketAddr| {
            gateway.is_ipv4() == own.is_ipv4() || own.is_ipv6() && own.is_unspecified()
        };

        let gateway = lookup_host(name).await?.find(fits);
        let gateway = gateway.ok_or_else(|| format!("{own} cannot reach an address of {host}"))?;

        let socket = if gateway.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if !own.is_unspecified() {
            socket.bind((own, 0).into())?;
        }
        Ok(socket.connect(gateway).await?)
    }
}

/// Sends a request, and turns an error response into an error.
async fn exchange(stream: TcpStream, request: Request<String>) -> Result<(), Error> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);

    let (head, body) = sender.send_request(request).await?.into_parts();
    if head.status.is_success() {
        return Ok(());
    }

    let body = to_bytes(Body::new(body), 4096).await.unwrap_or_default();
    let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
    Err(format!("{}: {}", head.status, problem["detail"].as_str().unwrap_or("no details")).into())
}
