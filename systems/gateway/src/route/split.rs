//! Traffic splitting: picks a cluster according to the route's shares, and then one of that
//! cluster's upstreams.

use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use tower::Service;
use voussoir::balance::{Algorithm, Backend, Balancer};
use voussoir::tower::{Balanced, ReplayBody, RequestError, ResponseFuture, TrackedBody};

use crate::body::request::RequestBody;
use crate::config;
use crate::config::error::InvalidOption;
use crate::upstream::Upstream;
use crate::upstream::classifier::Classifier;
use crate::upstream::cluster::Cluster;
use crate::upstream::response_body::UpstreamBody;

pub(super) fn balanced(cluster: &Arc<Cluster>) -> Balanced<Upstream> {
    let for_picks = Arc::clone(cluster);

    Balanced::new(cluster.balancer.clone())
        .classify(Classifier::Balancer)
        .pick_by(move |_, request, tried| for_picks.pick(request, tried))
}

/// Distributes requests among clusters, in proportion to the shares in the route's `to` option.
/// Usable clusters are preferred, and a sticky session stays with its cluster while that cluster is
/// usable.
#[derive(Clone)]
pub(super) struct Split {
    clusters: Arc<[(Arc<Cluster>, Balanced<Upstream>)]>,
    /// The weighted balancer that picks an index into `clusters`, or `None` if there is only one
    /// cluster.
    shares: Option<Balancer<usize>>,
}

pub(super) fn split(
    route: &config::Route,
    clusters: &[Arc<Cluster>],
    path: &str,
) -> Result<Split, InvalidOption> {
    let shares = (clusters.len() > 1).then(|| {
        let shares = route.to.iter().enumerate();
        let shares = shares
            .map(|(index, (name, share))| Backend::new(name.as_str(), index).with_weight(*share));
        Balancer::builder(Algorithm::RoundRobin).backends(shares).build()
    });
    let shares = shares.transpose().map_err(|error| InvalidOption::option(path, &error))?;

    if route.to.values().all(|share| *share == 0) {
        return Err(InvalidOption::new(
            format!("{path}.to"),
            "no cluster would get any requests: expected at least one share above 0",
        ));
    }

    let clusters = clusters.iter().map(|cluster| (Arc::clone(cluster), balanced(cluster)));
    Ok(Split { clusters: clusters.collect(), shares })
}

impl Service<Request<ReplayBody<RequestBody>>> for Split {
    type Response = Response<TrackedBody<UpstreamBody>>;
    type Error = RequestError;
    type Future = ResponseFuture<TrackedBody<UpstreamBody>, RequestError>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), RequestError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<ReplayBody<RequestBody>>) -> Self::Future {
        let Some(shares) = &self.shares else { return self.clusters[0].1.clone().call(request) };

        let is_usable = |index: &usize| self.clusters[*index].0.is_usable();
        let kept = self
            .clusters
            .iter()
            .position(|(cluster, _)| cluster.has_sticky_session(request.headers()));
        let index = kept.filter(is_usable).or_else(|| {
            let pick = shares.pick_if(|share| is_usable(share.value()));
            let pick = pick.or_else(|_| shares.pick()).ok()?;
            let index = *pick.value();
            pick.ignore();
            Some(index)
        });

        self.clusters[index.unwrap_or(0)].1.clone().call(request)
    }
}
