//! The options with which operators change the share of a client.

use clap::value_parser;
use voussoir::ConfigError;
use voussoir::ratelimit::Limit;
use voussoir::tower::{ClientSource, Network, TrustedProxies};

/// Far more than a user needs, because an office shares one address. The burst covers a sync or a page of images.
const CLIENT_RATE: &str = "200/s burst 1000";
/// A service acts for many users.
const SERVICE_RATE: &str = "5000/s";
/// More than the 6 connections of a browser, and few enough that a client cannot keep all cores busy for long.
const CLIENT_REQUESTS: u16 = 8;
/// One stream and four connections for each user of a large office.
const CLIENT_STREAMS: u32 = 256;
const CLIENT_CONNECTIONS: u32 = 1024;

/// The limits of each client, which is a verified account or else a network.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct ServerOptions {
    /// Proxies whose header X-Forwarded-For names the client, such as 10.0.0.0/8
    #[arg(long, value_name = "NETWORK", value_parser = proxy_network)]
    pub trust: Vec<Network>,
    /// Rate limit of each account or network, or `unlimited`. Expensive requests count several times
    #[arg(long, value_name = "LIMIT", env, default_value = CLIENT_RATE)]
    pub client_rate: Limit,
    /// Rate limit of each service account, which acts for many users
    #[arg(long, value_name = "LIMIT", env, default_value = SERVICE_RATE)]
    pub service_rate: Limit,
    /// Requests of a client that run concurrently. Four times as many may be open, and as many transfers
    #[arg(long, value_name = "NUMBER", env, default_value_t = CLIENT_REQUESTS)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    pub client_requests: u16,
    /// Event streams, long polls, and sockets of a client
    #[arg(long, value_name = "NUMBER", env, default_value_t = CLIENT_STREAMS)]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    pub client_streams: u32,
    /// Connections of a network, except for trusted proxies
    #[arg(long, value_name = "NUMBER", env, default_value_t = CLIENT_CONNECTIONS)]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    pub client_connections: u32,
    /// Turn off the limits of clients, for example for a load test from one address
    #[arg(long, env, value_parser = clap::builder::BoolishValueParser::new())]
    pub no_client_limits: bool,
}

impl ServerOptions {
    /// Returns options without limits for clients, for a server that only a proxy or a test can reach.
    pub fn unlimited() -> Self {
        Self { no_client_limits: true, ..Self::default() }
    }

    /// Returns the source of the address of a client behind the trusted proxies.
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

/// Reads a network of trusted proxies. Rejects one that contains every address.
fn proxy_network(text: &str) -> Result<Network, ConfigError> {
    let network: Network = text.parse()?;
    if network.to_string().ends_with("/0") {
        let expected = "only the network of your proxies, or every client can forge its address";
        return Err(ConfigError::new("network", format!("`{text}`"), expected));
    }
    Ok(network)
}
