//! A client that uses tower's retries and retry budget in front of tower's balancer, which picks
//! the less loaded of two servers.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use tokio::sync::mpsc;
use tower::balance::p2c::Balance;
use tower::discover::Change;
use tower::load::{CompleteOnResponse, PendingRequestsDiscover};
use tower::retry::Policy;
use tower::retry::budget::{Budget, TpsBudget};
use tower::util::BoxService;
use tower::util::rng::HasherRng;
use tower::{BoxError, ServiceBuilder, ServiceExt, service_fn};
use voussoir_sim::{Call, Cluster, Server, ServerChange, ServerError};

type Endpoint = BoxService<Call, (), BoxError>;

/// The size of the buffer that makes the balancer cloneable, as `Retry` requires. It is large
/// enough never to fill up.
const BUFFER: usize = 100_000;

pub(crate) fn client(cluster: &Cluster) -> impl AsyncFn(Call) -> bool + use<> {
    // This hasher has fixed keys, so each run makes the same random choices.
    let random = HasherRng::with_hasher(BuildHasherDefault::<DefaultHasher>::default());
    // Measure load by the number of pending requests. With tower's other load metric, `PeakEwma`,
    // more calls fail in this benchmark.
    let endpoints =
        PendingRequestsDiscover::new::<Call>(discover(cluster), CompleteOnResponse::default());
    let balancer = Balance::from_rng(endpoints, random);

    let policy = RetryPolicy { budget: Arc::default() };
    let service = ServiceBuilder::new().retry(policy).buffer(BUFFER).service(balancer);
    async move |call| service.clone().oneshot(call).await.is_ok()
}

/// Returns a stream of the servers that join or leave. A server that is announced again is not
/// replaced, so it keeps its measured load.
fn discover(
    cluster: &Cluster,
) -> impl Stream<Item = Result<Change<usize, Endpoint>, Infallible>> + Unpin + use<> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let timeout = cluster.timeout();
    let mut known = BTreeSet::new();

    let mut forward = move |change| {
        let change = match change {
            ServerChange::Announced(server) if known.insert(server.id()) => {
                Change::Insert(server.id(), endpoint(server, timeout))
            }
            ServerChange::Removed(server) => Change::Remove(server.id()),
            // Ignore changes of weight, because tower's balancer has no weights.
            ServerChange::Announced(_) | ServerChange::Reweighted(_) => return,
        };
        // Sending only fails if the receiver is gone, which means that the run is over.
        let _ = sender.send(Ok(change));
    };
    cluster.servers().into_iter().map(ServerChange::Announced).for_each(&mut forward);
    cluster.watch(forward);

    stream::poll_fn(move |context| receiver.poll_recv(context))
}

fn endpoint(server: Server, timeout: Duration) -> Endpoint {
    let service = service_fn(move |call| {
        let server = server.clone();
        async move { server.call(call).await }
    });
    ServiceBuilder::new().boxed().timeout(timeout).service(service)
}

/// The retry policy from the documentation of `tower::retry::budget`, except that it never retries
/// a write that may have run.
#[derive(Clone)]
struct RetryPolicy {
    budget: Arc<TpsBudget>,
}

impl Policy<Call, (), BoxError> for RetryPolicy {
    type Future = Ready<()>;

    fn retry(&mut self, call: &mut Call, result: &mut Result<(), BoxError>) -> Option<Ready<()>> {
        let Err(error) = result else {
            self.budget.deposit();
            return None;
        };

        let is_refusal = error.downcast_ref::<ServerError>().is_some_and(|it| it.is_refusal());
        ((call.is_idempotent() || is_refusal) && self.budget.withdraw()).then(|| ready(()))
    }

    fn clone_request(&mut self, call: &Call) -> Option<Call> {
        Some(*call)
    }
}
