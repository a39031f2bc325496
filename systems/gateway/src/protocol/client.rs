//! Identifies the client that a request is attributed to.

use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use voussoir::ConfigError;
use voussoir::tower::{ClientSource, Network, TrustedProxies};

use crate::config;

/// The other end of a client's connection.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    /// The address, formatted as a header value.
    pub(crate) text: HeaderValue,
    /// `http` or `https`.
    pub(crate) scheme: &'static str,
}

impl Peer {
    pub(crate) fn new(address: IpAddr, scheme: &'static str) -> Self {
        let address = address.to_canonical();
        let text = address.to_string().try_into().expect("an address");
        Self { address, text, scheme }
    }
}

/// The client that a request is attributed to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ClientKey {
    Address(Network),
    /// The name of an authenticated client.
    Name(Arc<str>),
}

impl ClientKey {
    /// Returns the key for the rate limiter. Names get a prefix, so that they cannot collide with
    /// addresses.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Address(network) => network.to_string(),
            Self::Name(name) => ["name ", name].concat(),
        }
    }
}

/// Determines the IP addresses of clients, according to the options in `[client]`.
#[derive(Debug)]
pub(crate) struct ClientAddresses {
    source: ClientSource,
}

impl ClientAddresses {
    pub(crate) fn new(config: &config::Client) -> Result<Self, ConfigError> {
        let trusted = TrustedProxies::networks(config.trusted_proxies.iter().copied());
        Ok(Self { source: ClientSource::new(trusted).ipv6_prefix(config.ipv6_prefix)? })
    }

    /// Returns whether a peer is a trusted proxy, whose headers identify the client.
    pub(crate) fn trusts(&self, peer: &Peer) -> bool {
        self.source.trusts(peer.address)
    }

    /// Returns the address of the client.
    pub(crate) fn find(&self, peer: &Peer, headers: &HeaderMap) -> IpAddr {
        self.source.address(Some(peer.address), headers).unwrap_or(peer.address)
    }

    /// Returns the rate limit key for an address. IPv6 addresses with the same prefix get the same
    /// key.
    pub(crate) fn key(&self, address: IpAddr) -> ClientKey {
        ClientKey::Address(self.source.network(address))
    }
}
