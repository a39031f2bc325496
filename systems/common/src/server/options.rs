//! The options with which operators change the limits for each client.

use clap::value_parser;
use voussoir::ConfigError;
use voussoir::ratelimit::Limit;
use voussoir::tower::{ClientSource, Network, TrustedProxies};

/// The default rate limit. It is far more than one user needs, because a whole office can share one
/// address. The burst covers a file sync or a page full of images.
const CLIENT_RATE: &str = "200/s burst 1000";
/// The default rate limit for service accounts, which is higher because a service acts for many
/// users.
const SERVICE_RATE: &str = "5000/s";
/// The default number of requests that one client can have running at once. It is more than a
/// browser's 6 connections, but too few for one client to keep all cores busy for long.
const CLIENT_REQUESTS: u16 = 8;
/// The default limits for streams and (below) for connections. They allow one stream and four
/// connections for each user in a large office.
const CLIENT_STREAMS: u32 = 256;
const CLIENT_CONNECTIONS: u32 = 1024;

/// The limits that apply to each client. A client is a verified account, or, for a request without
/// one, the network that the request comes from.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct ServerOptions {
    /// Network of a proxy whose X-Forwarded-For header is trusted to name the client, such as
    /// 10.0.0.0/8. Can be repeated
    #[arg(long, value_name = "NETWORK", value_parser = proxy_network)]
    pub trust: Vec<Network>,
    /// Rate limit for each account or network, or `unlimited`. An expensive request counts as
    /// several
    #[arg(long, value_name = "LIMIT", env, default_value = CLIENT_RATE)]
    pub client_rate: Limit,
    /// Rate limit for each service account, which acts for many users
    #[arg(long, value_name = "LIMIT", env, default_value = SERVICE_RATE)]
    pub service_rate: Limit,
    /// Maximum number of one client's requests whose handlers run concurrently. Four times as many
    /// requests can be open (waiting or running). Uploads and downloads have a separate limit,
    /// which is also four times this number
    #[arg(long, value_name = "NUMBER", env, default_value_t = CLIENT_REQUESTS)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    pub client_requests: u16,
    /// Maximum number of event streams, long polls, and WebSockets that one client can keep open
    #[arg(long, value_name = "NUMBER", env, default_value_t = CLIENT_STREAMS)]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    pub client_streams: u32,
    /// Maximum number of connections from one network. Trusted proxies are exempt
    #[arg(long, value_name = "NUMBER", env, default_value_t = CLIENT_CONNECTIONS)]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    pub client_connections: u32,
    /// Turn off the rate and concurrency limits for clients, for example for a load test from one
    /// address
    #[arg(long, env, value_parser = clap::builder::BoolishValueParser::new())]
    pub no_client_limits: bool,
}

impl ServerOptions {
    /// Returns options without limits for clients, for a server that only a proxy or a test can
    /// reach.
    pub fn unlimited() -> Self {
        Self { no_client_limits: true, ..Self::default() }
    }

    /// Returns the `ClientSource` that finds a client's address behind the trusted proxies.
    pub fn clients(&self) -> ClientSource {
        ClientSource::new(TrustedProxies::networks(self.trust.iter().copied()))
    }
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            trust: Vec::new(),
            client_rate: CLIENT_RATE.parse().expect("the default is a limit"),
            service_rate: SERVICE_RATE.parse().expect("the default is a limit"),
            client_requests: CLIENT_REQUESTS,
            client_streams: CLIENT_STREAMS,
            client_connections: CLIENT_CONNECTIONS,
            no_client_limits: false,
        }
    }
}

/// Parses the network of a trusted proxy. Rejects a network that contains every address, such as
/// `0.0.0.0/0`.
fn proxy_network(text: &str) -> Result<Network, ConfigError> {
    let network: Network = text.parse()?;
    if network.to_string().ends_with("/0") {
        let expected = "only the network of your proxies, or every client can forge its address";
        return Err(ConfigError::new("network", format!("`{text}`"), expected));
    }
    Ok(network)
}
