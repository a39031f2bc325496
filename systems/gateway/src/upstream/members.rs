//! A snapshot of a cluster's upstreams, with their hash rings.

use std::collections::BTreeMap;

use voussoir::hashring::{Node, Ring};

use crate::config::Balance;
use crate::config::error::InvalidOption;
use crate::upstream::Upstream;

#[derive(Debug)]
pub(crate) struct Members {
    /// The configured upstreams in the order of the file, followed by the registered ones in the
    /// order in which they registered.
    pub(crate) upstreams: Vec<Upstream>,
    /// One hash ring for each priority, with the standbys last. It is empty unless `balance.hash`
    /// is set.
    pub(crate) rings: Vec<Ring>,
}

impl Members {
    pub(crate) fn new(upstreams: Vec<Upstream>, balance: &Balance) -> Result<Self, InvalidOption> {
        let mut nodes = BTreeMap::<u8, Vec<Node>>::new();
        for upstream in upstreams.iter().filter(|_| balance.hash.is_some()) {
            let node = Node::new(upstream.id()).with_weight(upstream.config().weight);
            nodes.entry(upstream.config().priority).or_default().push(node);
        }

        let rings = nodes.into_values().map(|nodes| Ring::builder().nodes(nodes).build());
        let rings = rings.collect::<Result<_, _>>();
        let rings = rings.map_err(|error| InvalidOption::option("balance", &error))?;
        Ok(Self { upstreams, rings })
    }

    pub(crate) fn find(&self, id: &str) -> Option<&Upstream> {
        self.upstreams.iter().find(|upstream| upstream.id() == id)
    }
}
