//! The test scenarios (scenes) for routes. They check that a system's `Description` lists every
//! route that the running system reports, and that each route has a rate limit, unless it is marked
//! as unlimited or uses RESP.

use futures_util::future::{join_all, try_join_all};
use serde_json::Value;

use super::Result;
use super::client::Client;
use super::deployment::Deployment;
use super::request::Protocol;
use super::route::Route;
use super::system::System;

/// The number of requests to send to each route, which is more than the [low rate
/// limit](super::Description::low_rate_limit) allows.
const TOO_MANY: usize = 24;

/// Returns the monitoring routes that the `common` server adds to a system that has metrics.
pub fn monitoring_routes() -> Vec<Route> {
    let lines = ["GET /healthz", "GET /readyz", "GET /metrics", "GET /.well-known/routes"];
    lines.map(Route::public).into()
}

/// Returns the routes that the `common` server reports at `/.well-known/routes`.
///
/// # Errors
///
/// Returns an error if the report is missing or incomplete.
pub async fn reported_routes(client: &Client) -> Result<Vec<String>> {
    let report: Value = serde_json::from_slice(&client.ok("GET /.well-known/routes").await?.body)?;
    ensure!(report["complete"] == true, "the system reports only some of its routes");

    let routes = report["routes"].as_array().ok_or("the report has no routes")?;
    let name = |route: &Value| Some([route["method"].as_str()?, route["path"].as_str()?].join(" "));
    routes.iter().map(|route| Ok(name(route).ok_or("a route has no method or path")?)).collect()
}

pub(super) async fn are_described(deployment: &Deployment<'_, impl System>) -> Result<String> {
    let operator = deployment.operator().await?;
    let reported = deployment.system.routes(&operator).await?;
    let described = &deployment.description.routes;

    let missing =
        reported.iter().filter(|name| !described.iter().any(|route| is_named(route, name)));
    let missing: Vec<_> = missing.collect();
    ensure!(missing.is_empty(), "the description lacks the routes {missing:?}");

    let unknown =
        described.iter().filter(|route| !reported.iter().any(|name| is_named(route, name)));
    let unknown: Vec<_> = unknown.map(|route| route.request.line()).collect();
    ensure!(unknown.is_empty(), "the system does not report the routes {unknown:?}");
    Ok(format!("{} routes", reported.len()))
}

fn is_named(route: &Route, name: &str) -> bool {
    let (method, path) = name.split_once(' ').unwrap_or_default();
    let own_method = route.request.method.as_str();
    let has_method =
        method == "*" || method == own_method || (method, own_method) == ("GET", "HEAD");
    has_method && path == route.path
}

pub(super) async fn are_limited(deployment: &mut Deployment<'_, impl System>) -> Result<String> {
    let owner = deployment.operator().await?;
    deployment.stop_nodes()?;
    deployment.start_nodes(&deployment.description.low_rate_limit)?;

    // Skip RESP routes. That protocol has no equivalent of status 429, so a server slows its client
    // down instead.
    let routes = deployment.description.routes.iter();
    let routes =
        routes.filter(|route| !route.is_unlimited && route.request.protocol != Protocol::Resp);
    let routes: Vec<_> = routes.collect();

    let is_limited = async |route: &&Route| -> Result {
        let client = deployment.anonymous(0).with_ids_of(&owner);
        let requests = (0..TOO_MANY).map(|_| client.send(route.request.clone()));
        // Ignore connection errors, because a server may close the connection of a rejected upload
        // before the client has read the status.
        let responses = join_all(requests).await;
        let has_429 = responses.iter().flatten().any(|response| response.status == 429);

        ensure!(
            has_429,
            "`{}` has no rate limit: {TOO_MANY} requests got no 429",
            route.request.line()
        );
        Ok(())
    };

    for some in routes.chunks(8) {
        try_join_all(some.iter().map(is_limited)).await?;
    }
    Ok(format!("{} routes", routes.len()))
}
