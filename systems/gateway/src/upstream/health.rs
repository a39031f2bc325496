//! Active health checks: requests to each upstream at regular intervals.

use std::sync::Arc;

use common::{Error, Shutdown};
use futures_util::FutureExt;
use http::Request;
use http::header::{CONTENT_TYPE, HOST, TE, USER_AGENT};
use tokio::time::{MissedTickBehavior, interval, timeout};
use voussoir::{Outcome, duration};

use crate::config::{CheckType, Health};
use crate::protocol::grpc;
use crate::upstream::Upstream;
use crate::upstream::cluster::Cluster;

/// The gRPC health checking protocol: the method's path, the encoded request that asks about the
/// whole server, and the encoded response of a healthy server.
const GRPC_CHECK: &str = "/grpc.health.v1.Health/Check";
const WHOLE_SERVER: &[u8] = &[0; 5];
const SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 1];

/// Starts the health checks for all upstreams of a cluster. They stop when the cluster is dropped.
pub(crate) fn start(cluster: &Arc<Cluster>, shutdown: &Shutdown) {
    for upstream in &cluster.members.load().upstreams {
        watch(cluster, upstream.clone(), shutdown);
    }
}

/// Starts the health checks for one upstream. They stop when the upstream is removed or its cluster
/// is dropped.
pub(crate) fn watch(cluster: &Arc<Cluster>, upstream: Upstream, shutdown: &Shutdown) {
    let mut checks = interval(cluster.options.health.interval);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let cluster = Arc::downgrade(cluster);
    let removed = upstream.removed().clone();

    let task = removed.run_until_cancelled_owned(async move {
        loop {
            checks.tick().await;
            let Some(cluster) = cluster.upgrade() else { return };
            let outcome = check(&upstream, &cluster.options.health).await;

            // Ignore the error, which only means that the upstream has just been removed.
            let _ = cluster.balancer.report(upstream.id(), outcome);
        }
    });

    shutdown.spawn(task.map(drop));
}

/// Checks an upstream once, and records the request and its result for operators.
async fn check(upstream: &Upstream, config: &Health) -> Outcome {
    let mut is_stale = false;
    let mut answer = timeout(config.timeout, ask(upstream, config, true, &mut is_stale)).await;
    if is_stale {
        // The pooled connection may have been dead. Check again on another connection before
        // blaming the server.
        answer = timeout(config.timeout, ask(upstream, config, false, &mut false)).await;
    }

    let late = || format!("no answer within {}", duration::text(config.timeout));
    let (outcome, answer) = match answer {
        Ok(Ok(answer)) => (Outcome::Success, answer),
        Ok(Err(error)) => (Outcome::Failure, error.to_string()),
        Err(_) => (Outcome::Failure, late()),
    };

    let question = match config.kind {
        CheckType::Http => &format!("GET {}", config.path),
        CheckType::Grpc => GRPC_CHECK,
        CheckType::Tcp | CheckType::Off => "connection",
    };

    upstream.note_check(format!("{question} → {answer}"));
    outcome
}

/// Sends one health check, and describes the answer. Returns an error if the check fails.
///
/// An HTTP check passes with any status below 500, and a gRPC check passes even with
/// `UNIMPLEMENTED`. A server that answers with 404 or `UNIMPLEMENTED` may not support health
/// checks, but it is evidently running.
async fn ask(
    upstream: &Upstream,
    config: &Health,
    may_reuse: bool,
    is_stale: &mut bool,
) -> Result<String, Error> {
    let host = config.host.as_deref().unwrap_or(upstream.config().host());
    let request =
        Request::builder().header(HOST, host).header(USER_AGENT, "voussoir-gateway-health");
    let pool = upstream.pool();

    match config.kind {
        CheckType::Off => Ok("not checked".into()),
        CheckType::Tcp => Ok(pool.probe().await.map(|()| "accepted".into())?),
        CheckType::Http => {
            let request = request.uri(&config.path);
            match pool.fetch_with(request, &[], may_reuse, is_stale).await?.status() {
                status if status.is_server_error() => Err(status.as_str().into()),
                status => Ok(status.as_str().into()),
            }
        }
        CheckType::Grpc => {
            let request = request.method("POST").uri(GRPC_CHECK);
            let request = request.header(CONTENT_TYPE, grpc::MEDIA_TYPE).header(TE, "trailers");
            let response = pool.fetch_with(request, WHOLE_SERVER, may_reuse, is_stale).await?;

            let (head, body) = response.into_parts();
            match (grpc::status(body.trailers().unwrap_or(&head.headers)), body.to_bytes()) {
                (Some(0), answer) if answer == SERVING => Ok("SERVING".into()),
                (Some(0), _) => Err("NOT_SERVING".into()),
                (Some(12), _) => Ok("UNIMPLEMENTED".into()),
                (Some(code), _) => Err(format!("gRPC status {code}").into()),
                (None, _) => Err(format!("{} without a gRPC status", head.status).into()),
            }
        }
    }
}
