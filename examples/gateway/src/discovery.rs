//! Service discovery: a server registers at the console, renews its lease, and leaves before it stops.
//!
//! A server only names its port. The host is the address from which the request comes, so a token cannot
//! send the clients to other machines.

use std::net::SocketAddr;
use std::num::NonZero;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{self, ConnectInfo, Path};
use http::StatusCode;
use serde::Deserialize;
use service::{JsonBody, Problem};

use crate::commands::refuse;
use crate::config::Upstream;
use crate::state::State;

/// The time between two searches for leases that have ended.
const INTERVAL: Duration = Duration::from_millis(250);

const MAX_ID_LEN: usize = 64;

/// The body of a registration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Server {
    port: NonZero<u16>,
}

/// Adds a server to a cluster, or renews its lease.
pub(crate) async fn register(
    state: extract::State<Arc<State>>,
    Path((cluster, id)): Path<(String, String)>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    JsonBody(Server { port }): JsonBody<Server>,
) -> Result<StatusCode, Problem> {
    let address = SocketAddr::new(peer.ip().to_canonical(), port.get());
    let url = format!("http://{address}").parse().map_err(Problem::unavailable)?;
    let id = upstream_id(&cluster, &id)?;
    let server = Upstream { id, url, cluster, weight: 1, ..Upstream::default() };
    if state.renew(&server) {
        return Ok(StatusCode::NO_CONTENT);
    }
    let result = state.change_leases(&server.cluster, |leases, config| {
        Ok(leases.insert(server.clone(), config, Instant::now())?)
    });
    result.map_err(|error| refuse(StatusCode::CONFLICT, error.to_string()))?;
    tracing::info!("`{}` has registered at {address}", server.id);
    Ok(StatusCode::CREATED)
}

/// Sends no new requests to a server. Its running requests continue.
pub(crate) async fn leave(
    state: extract::State<Arc<State>>,
    Path((cluster, id)): Path<(String, String)>,
) -> Result<StatusCode, Problem> {
    let id = upstream_id(&cluster, &id)?;
    remove(&state, &cluster, &id).map_err(Problem::unavailable)?;
    tracing::info!("`{id}` has left");
    Ok(StatusCode::NO_CONTENT)
}

/// Removes the servers that have not renewed their leases in time.
pub(crate) async fn expire(state: Arc<State>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        for Upstream { cluster, id, .. } in state.expired() {
            match remove(&state, &cluster, &id) {
                Ok(()) => tracing::warn!("`{id}` is gone: its lease has ended"),
                Err(error) => tracing::error!("cannot remove `{id}`: {error}"),
            }
        }
    }
}

fn remove(state: &State, cluster: &str, id: &str) -> Result<(), service::Error> {
    state.change_leases(cluster, |leases, _| {
        leases.remove(id);
        Ok(())
    })
}

/// Returns the id in the dashboard and the metrics. `id` has no dot, so clusters cannot take each other's ids.
fn upstream_id(cluster: &str, id: &str) -> Result<String, Problem> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if id.len() > MAX_ID_LEN || !id.bytes().all(is_plain) {
        let message = format!("invalid id: expected up to {MAX_ID_LEN} letters, digits, - and _");
        return Err(refuse(StatusCode::BAD_REQUEST, message));
    }
    Ok(format!("{cluster}.{id}"))
}
