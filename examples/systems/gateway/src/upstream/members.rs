//! The upstreams of a cluster at one moment.

use voussoir::hashring::{Node, Ring};

use crate::config::Balance;
use crate::config::error::InvalidOption;
use crate::upstream::Upstream;

#[derive(Debug)]
pub(crate) struct Members {
    /// In the order of the configuration, and then of their registrations.
    pub(crate) upstreams: Vec<Upstream>,
    /// Only with `balance.hash`.
    pub(crate) ring: Option<Ring>,
}

impl Members {
    pub(crate) fn new(upstreams: Vec<Upstream>, balance: &Balance) -> Result<Self, InvalidOption> {
        let ring = balance.hash.map(|_| {
            let node = |it: &Upstream| Node::new(it.id()).with_weight(it.config().weight);
            Ring::builder().nodes(upstreams.iter().map(node)).build()
        });
        let ring = ring.transpose().map_err(|error| InvalidOption::option("balance", &error))?;
        Ok(Self { upstreams, ring })
    }

    pub(crate) fn find(&self, id: &str) -> Option<&Upstream> {
        self.upstreams.iter().find(|upstream| upstream.id() == id)
    }
}
