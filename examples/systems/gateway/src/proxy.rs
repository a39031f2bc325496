//! The way of a request: route, layers of the route, response.

use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::{BoxFuture, ok};
use http::header::{CACHE_CONTROL, CONNECTION};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use parking_lot::Mutex;
use voussoir::tower::{Refusal, RefusalReason};

use crate::call::Call;
use crate::client::{ClientKey, Peer};
use crate::connections::Slot;
use crate::entry::Texts;
use crate::finish::Finish;
use crate::plan::Plan;
use crate::problem::Problem;
use crate::record::Record;
use crate::request_body::RequestBody;
use crate::request_id::REQUEST_ID;
use crate::response::ResponseBody;
use crate::route::{Answer, Route, RouteBody};
use crate::state::State;
use crate::{auth, cache, grpc, headers, outbound, router, websocket};

/// The next result that a request waits for.
enum Next {
    Response(Answer),
    /// The newest keys of the identity provider. After that, the request can be sent.
    Keys(BoxFuture<'static, ()>, Arc<Plan>, Arc<Route>, Box<Request<RequestBody>>),
}

/// Answers a client's request.
///
/// Steps that do not wait run before the future exists. So the future does not contain the request and
/// stays small.
pub(crate) fn answer(
    state: &Arc<State>,
    peer: &Peer,
    slot: &Arc<Slot>,
    request: Request<Incoming>,
) -> impl Future<Output = Response<ResponseBody>> + use<> {
    let plan = state.plan.load();
    let (version, is_grpc) = (request.version(), grpc::is_call(&request));
    let mut request = RequestBody::from_client(request, plan.bounds.body);
    let number = state.request_ids.next();
    let id = number.get_or_insert(request.headers_mut());
    if state.log.load().is_some() {
        number.start_trace(request.headers_mut());
    }
    let address = plan.addresses.find(peer, request.headers());
    let is_head = request.method() == Method::HEAD;
    let mut record = Record::new(Arc::clone(state), Texts::of(&request), address);
    let mut finish = None;
    let next = slot.begin_request().and_then(|running| {
        record.running = Some(Arc::new(running));
        check_head(&request, plan.bounds.head)?;
        let is_trusted = plan.addresses.trusts(peer);
        let websocket = outbound::prepare(&state.own_host, peer, is_trusted, &mut request)?;
        if let Some(response) = plan.own_answers.find(&request) {
            return Ok((Next::Response(Box::pin(ok(response))), None));
        }
        let route = plan.route(&request)?;
        record.note_route(&route.metrics);
        finish = Finish::new(&route.config, &request).map(|finish| (finish, Arc::clone(route)));
        let next = if route.config.cors.is_some() && router::preflight(&request).is_some() {
            Next::Response(Box::pin(ok(Response::default())))
        } else if let Some(renewal) = plan.auth.renewal(&route.config, request.headers()) {
            Next::Keys(renewal, Arc::clone(&plan), Arc::clone(route), Box::new(request))
        } else {
            Next::Response(send(&plan, route, address, request, &mut record)?)
        };
        Ok((next, websocket))
    });
    async move {
        let forward = async {
            let (next, websocket) = next?;
            let response = match next {
                Next::Response(response) => response,
                Next::Keys(renewal, plan, route, request) => {
                    renewal.await;
                    send(&plan, &route, address, *request, &mut record)?
                }
            };
            let response = response.await?;
            record.entry.cached = cache::is_stored(&response);
            accept(response, websocket)
        };
        // If the client leaves here, the attempts are dropped before the record, so the record contains them.
        let (mut response, tunnel, problem) = match forward.await {
            Ok((response, tunnel)) => (response, tunnel, None),
            Err(problem) => (problem.response().map(ResponseBody::from), None, Some(problem)),
        };
        let problem = problem.or_else(|| explain_refusal(&mut response));
        record.note_head(&response, problem);
        if is_grpc {
            if let Some(problem) = problem {
                grpc::translate(&mut response, problem);
            }
            record.note_grpc(response.headers());
        }
        response.headers_mut().insert(REQUEST_ID, id);
        if let Some((finish, route)) = finish {
            response = Box::pin(finish.apply(&route.config, response)).await;
        }
        if problem.is_some() {
            // `response_headers` could let browsers keep a refusal for a year.
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        if let Some(client) = tunnel {
            return websocket::start(client, response, record);
        }
        if record.state.shutdown.connections.is_closed() && version != Version::HTTP_2 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        // With HTTP/2, hyper would send the body, and the client would see a protocol error instead of the status.
        if is_head && !response.is_end_stream() {
            *response.body_mut() = ResponseBody::default();
        }
        response.map(|body| body.with_record(record))
    }
}

/// Checks the size of a head. With HTTP/1.1, the parser has done so.
fn check_head<B>(request: &Request<B>, largest: usize) -> Result<(), Problem> {
    let sizes = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    let fits = request.version() != Version::HTTP_2 || sizes.sum::<usize>() <= largest;
    if fits { Ok(()) } else { Err(Problem::HeadTooLarge) }
}

/// Checks who the client is, and passes the request to the layers of its route.
fn send(
    plan: &Plan,
    route: &Route,
    address: IpAddr,
    mut request: Request<RequestBody>,
    record: &mut Record,
) -> Result<Answer, Problem> {
    if request.body().is_too_large() {
        return Err(Problem::TooLarge);
    }
    let network = plan.addresses.key(address);
    let identity = plan.auth.identify(&route.config, &network, request.headers_mut())?;
    record.entry.user = identity.as_ref().map(|identity| Arc::clone(&identity.name));
    auth::authorize(&route.config, identity.as_deref(), &request)?;
    let call = Arc::new(Call {
        address,
        client: match &identity {
            Some(identity) => ClientKey::Name(Arc::clone(&identity.name)),
            None => network,
        },
        plan: identity.and_then(|identity| identity.plan.clone()),
        attempts: Mutex::default(),
    });
    record.call = Some(Arc::clone(&call));
    route.send(request, call)
}

/// Prepares the response of an upstream for the client. Returns `websocket` again if the upstream agrees to it.
fn accept(
    mut response: Response<RouteBody>,
    websocket: Option<OnUpgrade>,
) -> Result<(Response<ResponseBody>, Option<OnUpgrade>), Problem> {
    // The gateway speaks its own version of HTTP, whatever the upstream speaks (RFC 9110 §6.2).
    *response.version_mut() = Version::HTTP_11;
    headers::remove_hop_by_hop(response.headers_mut(), |_| false);
    let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    let tunnel = is_upgrade.then(|| websocket.ok_or(Problem::BadResponse)).transpose()?;
    Ok((response.map(ResponseBody::from), tunnel))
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
