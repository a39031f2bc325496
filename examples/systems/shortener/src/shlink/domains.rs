//! Lists the domains, and sets where they send visits without a link.

use axum::Json;
use serde_json::{Value, json};

use super::error::Answer;
use crate::app::Context;
use crate::check::invalid;
use crate::domains::Redirects;
use crate::orphan;

pub(super) async fn list(context: Context) -> Json<Value> {
    let describe = |name: &String| {
        let domain = if name.is_empty() { context.base.authority() } else { name };
        json!({ "domain": domain, "isDefault": name.is_empty(), "redirects": redirects(&context, name) })
    };
    let data: Value = context.app.domains.all().keys().map(describe).collect();
    Json(json!({ "domains": { "data": data, "defaultRedirects": redirects(&context, "") } }))
}

pub(super) async fn edit(context: Context, Json(mut changes): Json<Redirects>) -> Answer {
    let name = changes.remove("domain").flatten().ok_or_else(|| invalid("Expected a domain."))?;
    let name = context.domain(&name)?;
    changes.retain(|setting, _| orphan::ALL.iter().any(|orphan| orphan.setting == setting));
    for url in changes.values_mut().flatten() {
        *url = context.target(url)?;
    }
    context.app.domains.save(&name, &changes).await?;
    Ok(Json(redirects(&context, &name)))
}

fn redirects(context: &Context, domain: &str) -> Value {
    let domains = context.app.domains.all();
    let target = |setting| domains.get(domain)?.get(setting)?.clone();
    orphan::ALL.iter().map(|orphan| (orphan.setting, target(orphan.setting))).collect()
}
