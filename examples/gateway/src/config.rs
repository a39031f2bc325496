//! The configuration, with a default for everything except the upstreams. `gateway.toml` shows and
//! explains all options.

pub(crate) mod defaults;
mod policy;
mod route;
mod value;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use http::uri::Authority;
use serde::Deserialize;
use service::Error;
use voussoir::balance::{Algorithm, EjectionPolicy};
use voussoir::duration;
use voussoir::ratelimit::Limit;
use voussoir::tower::Network;

pub use self::policy::Policy;
pub use self::route::Route;
use crate::config_error::{at_option, read};
pub use crate::faults::Faults;
use crate::metrics::Metrics;
use crate::plan::Plan;

/// The configuration of a gateway.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The file that contains the configuration, so that it can be read again.
    #[serde(skip)]
    pub file: Option<PathBuf>,
    /// The address for clients.
    pub listen: SocketAddr,
    /// The addresses of clients.
    pub client: Client,
    /// The rate limit of each client.
    pub limit: ClientLimit,
    /// Timeouts, retries, hedging, breakers, and bulkheads.
    pub policy: Policy,
    /// How requests are distributed.
    pub balance: Balance,
    /// When an upstream with many failed requests gets no requests.
    pub ejection: EjectionPolicy,
    /// The health checks.
    pub health: Health,
    /// The timeouts.
    pub timeouts: Timeouts,
    /// The largest sizes that clients may use.
    pub bounds: Bounds,
    /// The log of requests.
    pub log: Log,
    /// TLS for clients.
    pub tls: Tls,
    /// The keys and tokens of clients.
    pub auth: Auth,
    /// The console for operators.
    pub console: Console,
    /// Which requests go where. The first route that matches a request answers it.
    #[serde(rename = "route")]
    pub routes: Vec<Route>,
    /// Options of clusters that differ from the others.
    #[serde(rename = "cluster", default)]
    pub clusters: BTreeMap<String, Cluster>,
    /// The servers that answer the requests.
    #[serde(rename = "upstream")]
    pub upstreams: Vec<Upstream>,
}

/// `[client]`: the addresses of clients.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Client {
    /// The proxies whose `X-Forwarded-For` header is trusted.
    pub trusted_proxies: Vec<Network>,
    /// The number of bits that identify an IPv6 client.
    pub ipv6_prefix: u8,
}

/// `[limit]`: the rate limit of each client.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientLimit {
    /// Whether there is a limit.
    pub enabled: bool,
    /// The name of the limit in the `RateLimit` headers.
    pub name: String,
    /// The limit, such as `"10/s burst 50"`.
    pub rate: Limit,
    /// Other limits for clients with these plans.
    pub plans: BTreeMap<String, Limit>,
    /// The number of clients with a limit of their own.
    pub max_keys: usize,
}

/// `[balance]`: how requests are distributed.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Balance {
    /// The algorithm, such as `"least_connections"`.
    #[serde(deserialize_with = "value::algorithm")]
    pub algorithm: Algorithm,
    /// The key by which a hash ring chooses the upstream, instead of the algorithm.
    pub hash: Option<HashKey>,
    /// With `hash`, how much more than the average an upstream may have to do.
    pub load_bound: Option<f64>,
    /// The cookie that keeps a client at its upstream.
    pub cookie: Option<String>,
    /// The zone of this gateway. Its upstreams are preferred.
    pub zone: Option<String>,
}

/// The key of a request for a hash ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HashKey {
    /// The client.
    Client,
    /// The path.
    Path,
}

/// `[health]`: the health checks.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Health {
    /// The path of the checks.
    #[serde(deserialize_with = "value::path")]
    pub path: Uri,
    /// The time between two checks.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub interval: Duration,
    /// The time after which a check has failed.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub timeout: Duration,
    /// The number of failed checks in a row that make an upstream unhealthy.
    pub unhealthy_after: NonZero<u32>,
    /// The number of successful checks in a row that make it healthy again.
    pub healthy_after: NonZero<u32>,
}

/// `[timeouts]`: the timeouts.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Timeouts {
    /// The time to connect to an upstream.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub connect: Duration,
    /// The time from the end of a request to the head of its response.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub response: Duration,
    /// The time in which a client must send the head of its next request.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub request_head: Duration,
    /// The time in which a client must accept more data of a response.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub send: Duration,
    /// The time that running requests have when the gateway stops.
    #[serde(with = "duration")]
    pub shutdown: Duration,
}

/// `[bounds]`: the largest sizes that clients may use.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bounds {
    /// The number of open connections.
    pub connections: usize,
    /// The number of bytes in the head of a request.
    pub head: usize,
    /// The number of bytes in the body of a request.
    pub body: u64,
}

/// `[log]`: the log of requests.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// The file that gets one line of JSON for each request, or `-` for the standard output.
    pub requests: Option<String>,
}

/// `[tls]`: TLS for clients.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tls {
    /// The address for clients that use TLS.
    pub listen: Option<SocketAddr>,
    /// The certificates. The first one is for clients that name no host, or an unknown one.
    #[serde(rename = "certificate")]
    pub certificates: Vec<Certificate>,
}

/// `[[tls.certificate]]`: a certificate.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    /// The host names, such as `shop.example` or `*.shop.example`.
    #[serde(default)]
    pub names: Vec<String>,
    /// The PEM file with the certificate, followed by those of its issuers.
    pub chain: PathBuf,
    /// The PEM file with the private key.
    pub key: PathBuf,
}

/// `[auth]`: the keys and tokens of clients.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Auth {
    /// The file with the keys for JSON Web Tokens, a JSON Web Key Set.
    pub jwks: Option<PathBuf>,
    /// The issuer that tokens must have.
    pub issuer: Option<String>,
    /// The audience that tokens must have.
    pub audience: Option<String>,
    /// The API keys.
    #[serde(rename = "key")]
    pub keys: Vec<ApiKey>,
}

/// `[[auth.key]]`: an API key.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApiKey {
    /// The name of the client.
    pub name: Arc<str>,
    /// The SHA-256 hash of the key, in hexadecimal digits.
    #[serde(with = "hex")]
    pub sha256: [u8; 32],
    /// The plan, which decides about the limit.
    pub plan: Option<Arc<str>>,
    /// The permissions of the client.
    #[serde(default)]
    pub scopes: Vec<String>,
}

/// `[console]`: the dashboard, the metrics, and the commands for operators.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Console {
    /// The address of the console.
    pub listen: SocketAddr,
    /// The token for commands. Random if it is not set.
    pub token: Option<String>,
    /// The host names of the console, in addition to `localhost` and IP addresses.
    pub hosts: Vec<String>,
}

/// `[cluster.NAME]`: options of the upstreams of a service. Sections that are missing are those of the
/// gateway.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Cluster {
    /// How requests are distributed.
    pub balance: Option<Balance>,
    /// The health checks.
    pub health: Option<Health>,
}

/// `[[upstream]]`: a server that answers requests.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Upstream {
    /// The name in the dashboard, the metrics, and the commands.
    pub id: String,
    /// `http` or `https`, the host, and the port.
    #[serde(deserialize_with = "value::server")]
    pub url: Uri,
    /// With `https`, the PEM file with the issuers whose certificates are trusted. By default, those that
    /// the system trusts.
    pub issuers: Option<PathBuf>,
    /// The cluster. All upstreams of a cluster provide the same service.
    pub cluster: String,
    /// The share of requests, for the weighted algorithms.
    pub weight: u32,
    /// The zone, for `balance.zone`.
    pub zone: Option<String>,
    /// 0 for upstreams that are used first, and more for standbys.
    pub priority: u8,
    /// Whether it speaks HTTP/2.
    pub http2: bool,
}

impl Upstream {
    /// Returns the host and the port.
    pub(crate) fn host(&self) -> &str {
        self.url.authority().map_or("", Authority::as_str)
    }
}

impl Default for Config {
    /// Returns the defaults, without upstreams.
    fn default() -> Self {
        read("gateway.toml", "").expect("valid defaults")
    }
}

impl Config {
    /// Reads and checks a file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read or contains an invalid value.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let text = std::fs::read_to_string(path)
            .map_err(|error| format!("cannot read `{}`: {error}", path.display()))?;
        Ok(Self { file: Some(path.into()), ..Self::parse(&path.display().to_string(), &text)? })
    }

    /// Reads and checks the text of a file. Only errors use its name.
    ///
    /// # Errors
    ///
    /// Returns an error for the first invalid value.
    pub fn parse(file: &str, text: &str) -> Result<Self, Error> {
        let config = read(file, text)?;
        // Finds the options that do not fit together.
        Plan::new(&config, None, &Metrics::new())
            .map_err(|error| at_option(file, text, &error.path, &error.message))?;
        Ok(config)
    }
}
