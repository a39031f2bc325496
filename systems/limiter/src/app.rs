//! The state that all of a node's HTTP requests and Redis commands share.

use std::net::IpAddr;

use common::Error;
use prometheus_client::registry::Registry;
use voussoir::ratelimit::{RateLimiter, TokenBucket};
use voussoir::tower::ClientSource;

use crate::backend::Backend;
use crate::options::Options;
use crate::pipeline::Pipelines;
use crate::rule_file::RuleFile;
use crate::throttle::Throttle;

pub(crate) struct App {
    pub(crate) backend: Backend,
    pub(crate) rule_file: RuleFile,
    pub(crate) throttle: Throttle,
    pub(crate) pipelines: Pipelines,
    pub(crate) clients: ClientSource,
    /// Limits how often warnings are logged, because any untrusted client can cause one.
    warnings: RateLimiter,
}

impl App {
    pub(crate) async fn open(options: &Options, registry: &mut Registry) -> Result<Self, Error> {
        let backend = Backend::open(options, registry).await?;
        let rule_file = RuleFile::open(options.rules.clone(), backend.clone())?;
        let clients = options.server.clients();

        Ok(Self {
            throttle: Throttle::new(&backend)?,
            pipelines: Pipelines::new(&backend),
            // A misconfigured proxy causes a warning on every request, so limit the log to about
            // six warnings per minute.
            warnings: RateLimiter::new(TokenBucket::per_minute(6)),
            backend,
            rule_file,
            clients,
        })
    }

    /// Rejects clients outside the trusted networks, because they could use up other clients'
    /// limits.
    ///
    /// Rejections are also logged, a few per minute at most, because a proxy that is missing from
    /// `--trust` might not show the error message to anyone.
    pub(crate) fn authorize(&self, peer: IpAddr) -> Result<(), String> {
        if self.clients.trusts(peer) {
            return Ok(());
        }

        if self.warnings.check("all").is_allowed() {
            tracing::warn!("refused {peer}: if it is your proxy or service, add `--trust {peer}`");
        }
        Err(format!("The option --trust of the limiter does not include {peer}."))
    }
}
