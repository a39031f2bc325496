//! Lists, sums, and deletes clicks, which Shlink calls visits.

use axum::Json;
use axum::extract::Path;
use serde_json::json;

use super::error::{Answer, not_found};
use super::links::{Named, date, summary};
use super::parameters::{MAX_PAGE, Parameters};
use crate::app::Context;
use crate::orphan;
use crate::tables::reports::Filter;

/// Selects the clicks of links. The clicks of a deleted link stay in the table for a moment.
fn with_link() -> Filter {
    Filter::default().and_sql("link in (select id from urls)")
}

/// Selects the visits without a link, of one type or of all.
fn without_link(kind: Option<String>) -> Filter {
    let ids = orphan::ALL.map(|orphan| orphan.id).join("', '");
    Filter::new(&format!("link in ('{ids}') and '!' || ? in (link, '!')"), kind.unwrap_or_default())
}

pub(super) async fn overview(context: Context) -> Answer {
    let mut visits = json!({});
    for (name, filter) in [("nonOrphanVisits", with_link()), ("orphanVisits", without_link(None))] {
        let hours = context.app.reports.hours(&filter).await?;
        visits[name] = summary(hours.iter().map(|(_, clicks)| clicks).sum());
    }
    Ok(Json(json!({ "visits": visits })))
}

pub(super) async fn of_link(
    context: Context,
    Named(link, _): Named,
    parameters: Parameters,
) -> Answer {
    list(&context, Filter::new("link = ?", link.id), parameters).await
}

pub(super) async fn of_all_links(context: Context, parameters: Parameters) -> Answer {
    list(&context, with_link(), parameters).await
}

pub(super) async fn of_tag(context: Context, tag: Path<String>, parameters: Parameters) -> Answer {
    if context.app.reports.count("tags", &Filter::new("tag = ?", &tag.0)).await? == 0 {
        return Err(not_found("tag"));
    }
    let filter = Filter::new("link in (select link from tags where tag = ?)", tag.0);
    list(&context, filter, parameters).await
}

pub(super) async fn of_domain(
    context: Context,
    name: Path<String>,
    parameters: Parameters,
) -> Answer {
    let domain = context.domain(&name)?;
    if !context.app.domains.all().contains_key(&domain) {
        return Err(not_found("domain"));
    }
    list(&context, with_link().and("domain = ?", domain), parameters).await
}

pub(super) async fn orphans(context: Context, mut parameters: Parameters) -> Answer {
    list(&context, without_link(parameters.take("type")?), parameters).await
}

async fn list(context: &Context, filter: Filter, mut parameters: Parameters) -> Answer {
    // No stored visit is marked as the visit of a robot.
    parameters.take::<bool>("excludeBots")?;
    let filter = parameters.narrow(context, filter, "at")?;
    let page = parameters.page(MAX_PAGE)?;
    let clicks = context.app.reports.clicks(&filter, &page.limit()).await?;
    // Read last, so that it includes these clicks.
    let total = context.app.reports.count("clicks", &filter).await?;
    let visits = clicks.iter().map(|click| {
        let mut visit = json!({
            "referer": click.referrer,
            "date": date(click.at),
            "userAgent": click.agent,
            "visitedUrl": click.url,
            "visitLocation": null,
            "potentialBot": false,
        });
        if let Some(kind) = click.link.strip_prefix('!') {
            visit["type"] = kind.into();
        }
        visit
    });
    Ok(page.answer("visits", visits, total))
}

pub(super) async fn delete_of_link(context: Context, Named(link, _): Named) -> Answer {
    Ok(Json(json!({ "deletedVisits": context.app.clicks.delete(&[&link.id]).await? })))
}

pub(super) async fn delete_orphans(context: Context) -> Answer {
    let ids = orphan::ALL.map(|orphan| orphan.id);
    Ok(Json(json!({ "deletedVisits": context.app.clicks.delete(&ids).await? })))
}
