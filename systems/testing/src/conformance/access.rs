//! The conformance test for access control. It tries each route anonymously, with another user's
//! ids, and with revoked credentials.

use std::time::Duration;

use tokio::time::sleep;

use super::Result;
use super::client::Client;
use super::deployment::Deployment;
use super::route::{Access, Route};
use super::system::System;

/// The time that a revocation may take to reach all nodes.
const REVOCATION: Duration = Duration::from_secs(1);

pub(super) async fn play(deployment: &Deployment<'_, impl System>) -> Result<String> {
    // Use an operator for the revoked credentials, because an operator's credentials would give
    // access to the most routes if the revocation failed.
    let mut former = deployment.operator().await?;
    former.is_patient = true;
    let revoked = deployment.system.revoke(former).await?;
    sleep(REVOCATION).await;

    let routes = &deployment.description.routes;
    let is_open = routes.iter().all(|route| route.access == Access::Public);
    ensure!(is_open || !revoked.is_empty(), "some routes need credentials, but none are revoked");

    let mut problems = Vec::new();
    for (node, route) in routes.iter().enumerate() {
        if let Err(problem) = try_route(deployment, node, route, &revoked).await {
            problems.push(format!("`{}`: {problem}", route.request.line()));
        }
    }
    ensure!(problems.is_empty(), "{}", problems.join("\n  "));

    Ok(format!("{} routes, {} kinds of revoked credentials", routes.len(), revoked.len()))
}

async fn try_route(
    deployment: &Deployment<'_, impl System>,
    node: usize,
    route: &Route,
    revoked: &[Client],
) -> Result {
    // Create new users for each route, because a request to the route may delete their data.
    let mut owner = deployment.user_of(node, route).await?;
    owner.is_patient = true;
    let is_public = route.access == Access::Public;

    let anonymous = deployment.anonymous(node).with_ids_of(&owner);
    if is_public {
        let response = anonymous.send(route.request.clone()).await?;
        ensure!(route.is_success(response.status), "an anonymous client got {response}");
    } else {
        try_as("an anonymous client", &anonymous, route, true, &owner).await?;
    }

    for client in revoked {
        let mut client = client.clone();
        for _ in &deployment.nodes {
            // Use a new address for each attempt, so that a rate limit on wrong credentials cannot
            // mask the real response.
            client = client.moved().on_next_node();
            let client = if is_public { client.with_ids_of(&owner) } else { client.clone() };
            try_as("a client with revoked credentials", &client, route, !is_public, &owner).await?;
        }
    }

    let stranger = deployment.user(node + 1).await?.with_ids_of(&owner);
    let is_restricted = matches!(route.access, Access::Owner | Access::Operator);
    try_as("another user", &stranger, route, is_restricted, &owner).await?;

    if is_public {
        return Ok(());
    }

    // Finally, check that the request works for the owner. Otherwise, an example request with a
    // typo would pass all the checks above.
    let probed = deployment.system.probe(&owner).await;
    probed.map_err(|error| format!("after these attempts, the owner's probe failed: {error}"))?;
    let response = owner.send(route.request.clone()).await?;
    ensure!(route.is_success(response.status), "the owner got {response}");
    Ok(())
}

async fn try_as(
    who: &str,
    client: &Client,
    route: &Route,
    must_fail: bool,
    owner: &Client,
) -> Result {
    let response = client.send(route.request.clone()).await?;
    if must_fail {
        // 404 is also acceptable, because a system may hide that the resource exists.
        ensure!(matches!(response.status, 401 | 403 | 404), "{who} got {response}");
    } else {
        ensure!(response.status < 500 || route.is_success(response.status), "{who} got {response}");
    }

    let is_leak = owner.get("secret").is_some_and(|secret| response.text().contains(secret));
    ensure!(!is_leak, "{who} got the owner's secret: {response}");
    Ok(())
}
