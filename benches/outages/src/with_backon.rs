//! backon's retries around recloser's breaker, both with the defaults that their first examples use.
//!
//! Neither crate has a load balancer, so attempts go to the servers by weighted round robin.

use backon::{ExponentialBuilder, Retryable};
use recloser::Error;
use tokio::time::timeout;
use voussoir_sim::{Call, Cluster, ServerError};

use crate::simulated_recloser::SimulatedRecloser;

enum Failure {
    TimedOut,
    Server(ServerError),
}

pub(crate) fn client(cluster: Cluster) -> impl AsyncFn(Call) -> bool {
    let breaker = SimulatedRecloser::new();

    async move |call: Call| {
        let attempt = || {
            breaker.call(async {
                let result = timeout(cluster.timeout(), cluster.call(call)).await;
                result.map_err(|_| Failure::TimedOut)?.map_err(Failure::Server)
            })
        };

        let can_retry = |error: &Error<Failure>| match error {
            Error::Rejected => false,
            Error::Inner(Failure::Server(error)) if error.is_refusal() => true,
            Error::Inner(_) => call.is_idempotent(),
        };

        attempt.retry(ExponentialBuilder::default()).when(can_retry).await.is_ok()
    }
}
