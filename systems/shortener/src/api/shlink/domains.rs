//! Lists the domains, and configures where each one redirects visits that match no link.

use axum::Json;
use serde_json::{Value, json};

use super::error::Answer;
use crate::api::caller::Caller;
use crate::domains::Redirects;
use crate::error::invalid;
use crate::link::Domain;
use crate::orphan::Orphan;

pub(super) async fn list(caller: Caller) -> Json<Value> {
    let describe = |domain: &Domain| {
        json!({
            "domain": caller.host_of(domain),
            "isDefault": domain.is_default(),
            "redirects": redirects(&caller, domain),
        })
    };

    let data: Value = caller.app.domains.all().keys().map(describe).collect();
    let defaults = redirects(&caller, &Domain::DEFAULT);
    Json(json!({ "domains": { "data": data, "defaultRedirects": defaults } }))
}

pub(super) async fn edit(caller: Caller, Json(mut changes): Json<Redirects>) -> Answer {
    let name = changes.remove("domain").flatten().ok_or_else(|| invalid("Expected a domain."))?;
    let domain = caller.domain(&name)?;

    changes.retain(|setting, _| Orphan::ALL.iter().any(|orphan| orphan.setting() == setting));
    for url in changes.values_mut().flatten() {
        *url = caller.target(url)?;
    }

    caller.app.domains.save(&domain, changes).await?;
    Ok(Json(redirects(&caller, &domain)))
}

fn redirects(caller: &Caller, domain: &Domain) -> Value {
    let setting = |orphan: Orphan| (orphan.setting(), caller.app.domains.redirect(domain, orphan));
    Orphan::ALL.into_iter().map(setting).collect()
}
