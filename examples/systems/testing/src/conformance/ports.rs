//! Free ports that stay free while their server is down.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use super::Result;

/// Each range starts at a multiple of this number, and has at most this many ports.
pub(super) const MAX_PORTS: u16 = 20;

/// Consecutive ports, below those that Linux gives to outgoing connections.
#[derive(Debug)]
pub(super) struct PortRange {
    first: u16,
    /// The UDP port with the first number. It tells other scenes, also in other processes, that the range is taken.
    _claim: UdpSocket,
}

impl PortRange {
    pub(super) fn reserve(count: u16) -> Result<Self> {
        assert!(count <= MAX_PORTS);
        for _ in 0..1_000 {
            let first = fastrand::u16(28_000 / MAX_PORTS..32_700 / MAX_PORTS) * MAX_PORTS;
            let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
            if let Ok(claim) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first))
                && (first..first + count).all(is_free)
            {
                return Ok(Self { first, _claim: claim });
            }
        }
        Err(format!("found no {count} free ports").into())
    }

    pub(super) fn address(&self, index: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.first + index).into()
    }
}
