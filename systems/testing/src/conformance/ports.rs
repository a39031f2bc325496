//! Reserves free ports for a server, so that no other test scenario takes them, even while that
//! server is down.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use super::Result;

/// The number of ports in a block. A `PortRange` is reserved in whole blocks.
pub(super) const BLOCK: u16 = 20;

/// A range of consecutive ports, below Linux's ephemeral port range.
#[derive(Debug)]
pub(super) struct PortRange {
    first: u16,
    count: u16,
    /// UDP sockets that are bound to the first port number of each block. They act as locks, which
    /// tell other test scenarios that the block is taken, even across processes.
    _claims: Vec<UdpSocket>,
}

impl PortRange {
    pub(super) fn reserve(count: u16) -> Result<Self> {
        for _ in 0..1_000 {
            let first = fastrand::u16(28_000 / BLOCK..(32_700 - count) / BLOCK) * BLOCK;
            let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
            let claim = |port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port));

            if let Ok(claims) = (first..first + count).step_by(BLOCK.into()).map(claim).collect()
                && (first..first + count).all(is_free)
            {
                return Ok(Self { first, count, _claims: claims });
            }
        }
        Err(format!("found no {count} free ports").into())
    }

    pub(super) fn count(&self) -> u16 {
        self.count
    }

    pub(super) fn address(&self, index: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.first + index).into()
    }
}
