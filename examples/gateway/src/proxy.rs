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
use crate::finish::Finish;
use crate::plan::Plan;
use crate::problem::Problem;
use crate::request_body::RequestBody;
use crate::request_id::REQUEST_ID;
use crate::request_log::Entry;
use crate::response::{ResponseBody, RouteBody};
use crate::route::Route;
use crate::state::State;
use crate::{auth, headers, outbound, router, trace_context, websocket};

/// Answers a client's request.
pub(crate) fn answer(
    state: Arc<State>,
    peer: &Peer,
    request: Request<Incoming>,
) -> impl Future<Output = Response<ResponseBody>> + use<> {
    let started = Instant::now();
    let plan = state.plan.load_full();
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
    let websocket = outbound::prepare(&state.own_host, peer, is_trusted, &mut request);
    async move {
        let (mut route, mut finish) = (None, None);
        let forward = async {
            let websocket = websocket?;
            if let Some(response) = plan.own_answers.find(&request) {
                return Ok(response);
            }
            let found = plan.route(&request)?;
            found.metrics.in_flight.inc();
            // Also if the client leaves.
            route = Some(scopeguard::guard(Arc::clone(found), |route| {
                route.metrics.in_flight.dec();
            }));
            finish = Finish::new(&found.config, &request);
            if found.config.cors.is_some() && router::preflight(&request).is_some() {
                return Ok(Response::default());
            }
            if request.body().is_too_large() {
                return Err(Problem::TooLarge);
            }
            if let Some(renewal) = plan.auth.renewal(&found.config, request.headers()) {
                renewal.await;
            }
            let call = identify(&plan, found, address, &mut request, entry.as_deref_mut())?;
            accept(&state, found.send(request, call)?.await?, websocket)
        };
        let result = forward.await;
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
            entry.route = route.as_ref().map(|route| route.config.name.clone());
            entry.upstream = response.body().upstream().map(|upstream| upstream.id().to_owned());
            entry.status = response.status().as_u16();
            entry.problem = problem.map(Problem::name);
            entry.head_ms = entry.elapsed_ms();
        }
        if let (Some(finish), Some(route)) = (finish, &route) {
            response = Box::pin(finish.apply(&route.config, response)).await;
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
    let network = plan.addresses.key(address);
    let identity = plan.auth.identify(&route.config, &network, request.headers_mut())?;
    if let Some(entry) = entry {
        entry.user = identity.as_ref().map(|identity| Arc::clone(&identity.name));
    }
    auth::authorize(&route.config, identity.as_deref(), request)?;
    Ok(Call {
        address,
        client: match &identity {
            Some(identity) => ClientKey::Name(Arc::clone(&identity.name)),
            None => network,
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
