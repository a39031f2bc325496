use std::net::IpAddr;

use super::network::Network;

/// The proxies whose entries in `X-Forwarded-For` or `Forwarded` are trusted.
///
/// In configuration files, write `"none"`, `{ networks = ["10.0.0.0/8"] }`, or `{ hops = 2 }`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum TrustedProxies {
    /// No proxy. Use it if clients connect directly.
    #[default]
    None,
    /// Proxies with these addresses, and a peer without an address, because only this machine can
    /// reach a Unix socket. Use it if you know the addresses of your proxies.
    ///
    /// Clients in these networks can claim any address, so keep them apart from the proxies.
    Networks(Vec<Network>),
    /// This number of proxies between every client and this service. Use it if the addresses of
    /// your proxies change.
    ///
    /// It is only safe if no client can skip a proxy. With 2 hops, a client that reaches the inner
    /// proxy directly can claim any address.
    Hops(u8),
}

impl TrustedProxies {
    /// Trusts the proxies in these networks.
    pub fn networks(networks: impl IntoIterator<Item = Network>) -> Self {
        Self::Networks(networks.into_iter().collect())
    }

    /// Returns whether the hop at `distance` is trusted. The peer is at 0. `address` is `None` if
    /// it is unknown.
    pub(super) fn trusts_hop(&self, distance: usize, address: Option<IpAddr>) -> bool {
        match self {
            Self::None => false,
            Self::Hops(hops) => distance < usize::from(*hops),
            Self::Networks(networks) => match address {
                Some(address) => networks.iter().any(|network| network.contains(address)),
                None => distance == 0,
            },
        }
    }
}
