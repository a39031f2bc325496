//! The way of a request: route, layers of the route, response.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use voussoir::tower::{Refusal, RefusalReason};

use crate::call::Call;
use crate::client::{ClientKey, Peer};
use crate::plan::Plan;
use crate::problem::Problem;
use crate::request_body::RequestBody;
use crate::request_id::REQUEST_ID;
use crate::request_log::Entry;
use crate::response::{ResponseBody, RouteBody};
use crate::route::Route;
use crate::state::State;
use crate::{headers, outbound, trace_context, websocket};

/// Answers a client's request.
///
/// What needs no waiting happens before the future exists. So the future does not contain the request and
/// stays small.
pub(crate) fn answer(
    state: Arc<State>,
    peer: &Peer,
    request: Request<Incoming>,
) -> impl Future<Output = Response<ResponseBody>> + use<> {
    let started = Instant::now();
    let plan = state.plan.load();
    let version = request.version();
    let mut request = RequestBody::from_client(request, plan.bounds.body);
    let number = state.request_ids.next();
    let id = number.get_or_insert(request.headers_mut());
    let address = plan.addresses.find(peer, request.headers());
    let mut entry = state.log.load_full().map(|log| {
        trace_context::start_trace(number, request.headers_mut());
        Entry::new(log, &request, address)
    });

    let is_trusted = plan.addresses.trusts(peer);
    let websocket = outbound::prepare(&state, peer, is_trusted, &mut request);
    let route = websocket.is_ok().then(|| plan.route(&request)).flatten();
    let route = route.map(|route| {
        route.metrics.in_flight.inc();
        // Also if the client leaves.
        scopeguard::guard(Arc::clone(route), |route| {
            route.metrics.in_flight.dec();
        })
    });
    let sent = websocket.and_then(|websocket| {
        let route = route.as_ref().ok_or(Problem::NoRoute)?;
        let call = identify(&plan, route, address, &mut request, entry.as_deref_mut())?;
        Ok((route.send(request, call)?, websocket))
    });
    async move {
        let result = match sent {
            Ok((response, websocket)) => {
                response.await.map_err(Problem::from).and_then(|it| accept(&state, it, websocket))
            }
            Err(problem) => Err(problem),
        };
        let problem = result.as_ref().err().copied();
        let mut response = result.unwrap_or_else(|problem| {
            let response = problem.response();
            if response.status().is_server_error() {
                tracing::warn!(?id, problem = problem.name(), "answered with an error");
            }
            response.map(ResponseBody::from)
        });
        let problem = problem.or_else(|| explain_refusal(&mut response));
        count(&state, route.as_deref(), &response, problem, started);
        response.headers_mut().insert(REQUEST_ID, id);
        let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        if state.shutdown.connections.is_closed() && version != Version::HTTP_2 && !is_upgrade {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if let Some(entry) = &mut entry {
            entry.route = route.map(|route| route.config.name.clone());
            entry.upstream = response.body().upstream().map(|upstream| upstream.id().to_owned());
            entry.status = response.status().as_u16();
            entry.problem = problem.map(Problem::name);
            entry.head_ms = entry.elapsed_ms();
        }
        response.map(|body| body.with_entry(entry))
    }
}

/// Checks who the client is, and describes the request for the layers of its route.
fn identify(
    plan: &Plan,
    route: &Route,
    address: IpAddr,
    request: &mut Request<RequestBody>,
    entry: Option<&mut Entry>,
) -> Result<Call, Problem> {
    let identity = plan.auth.identify(request.headers_mut())?;
    if let Some(entry) = entry {
        entry.user = identity.as_ref().map(|identity| Arc::clone(&identity.name));
    }
    route.authorize(identity.as_deref())?;
    Ok(Call {
        address,
        client: match &identity {
            Some(identity) => ClientKey::Name(Arc::clone(&identity.name)),
            None => plan.addresses.key(address),
        },
        plan: identity.and_then(|identity| identity.plan.clone()),
        targets: Arc::clone(&route.targets),
    })
}

/// Prepares the response of an upstream for the client. `websocket` is the client's side of the future
/// connection, if the client asked for a WebSocket.
fn accept(
    state: &State,
    mut response: Response<RouteBody>,
    websocket: Option<OnUpgrade>,
) -> Result<Response<ResponseBody>, Problem> {
    // The gateway speaks its own version of HTTP, whatever the upstream speaks (RFC 9110 §6.2).
    *response.version_mut() = Version::HTTP_11;
    headers::remove_hop_by_hop(response.headers_mut(), |_| false);
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let client = websocket.ok_or(Problem::BadResponse)?;
        let upstream = hyper::upgrade::on(&mut response);
        headers::add_websocket(response.headers_mut());
        let (head, body) = response.into_parts();
        // The body keeps the connection counted as a request in flight.
        let tunnel = websocket::copy(client, upstream, body);
        let tunnel = state.shutdown.canceled.clone().run_until_cancelled_owned(tunnel);
        state.shutdown.connections.spawn(tunnel);
        return Ok(Response::from_parts(head, ResponseBody::from(Bytes::new())));
    }
    Ok(response.map(ResponseBody::from))
}

/// Adds a body to the response if the limiter refused the request.
fn explain_refusal(response: &mut Response<ResponseBody>) -> Option<Problem> {
    let refusal = response.extensions().get::<Refusal>()?;
    if refusal.reason() != RefusalReason::RateLimited {
        return None;
    }
    // Clients of gRPC get a status in the headers instead.
    if response.status() == refusal.status() {
        let (head, body) = Problem::RateLimited.response().into_parts();
        *response.body_mut() = body.into();
        response.headers_mut().extend(head.headers);
    }
    Some(Problem::RateLimited)
}

fn count(
    state: &State,
    route: Option<&Arc<Route>>,
    response: &Response<ResponseBody>,
    problem: Option<Problem>,
    started: Instant,
) {
    if let Some(problem) = problem {
        state.metrics.count_problem(problem);
    }
    if let Some(route) = route {
        route.metrics.record(response.status(), started.elapsed());
        let is_denied = problem == Some(Problem::RateLimited);
        let counter = if is_denied { &state.metrics.denied } else { &state.metrics.allowed };
        counter.inc();
    }
}
