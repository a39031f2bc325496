//! Lists, sums, and deletes clicks, which Shlink calls visits.

use axum::Json;
use axum::extract::Path;
use serde_json::{Value, json};

use super::error::{Answer, not_found};
use super::links::{date, summary};
use super::parameters::{MAX_PAGE, Parameters, paginated};
use crate::api::caller::Caller;
use crate::db::clicks::{Click, Source};
use crate::db::search::CountedLink;
use crate::db::{self, Scope};
use crate::orphan::Orphan;
use crate::retention;

pub(super) async fn overview(caller: Caller) -> Answer {
    let of_links = db::counts::total(&caller.app.db, &Source::AllLinks).await?;
    let of_orphans = db::counts::total(&caller.app.db, &orphans_of_type(None)).await?;

    let visits =
        json!({ "nonOrphanVisits": summary(of_links), "orphanVisits": summary(of_orphans) });
    Ok(Json(json!({ "visits": visits })))
}

pub(super) async fn of_link(caller: Caller, found: CountedLink, parameters: Parameters) -> Answer {
    list(&caller, Source::Link(found.link.id), parameters).await
}

pub(super) async fn of_all_links(caller: Caller, parameters: Parameters) -> Answer {
    list(&caller, Source::AllLinks, parameters).await
}

pub(super) async fn of_tag(
    caller: Caller,
    Path(tag): Path<String>,
    parameters: Parameters,
) -> Answer {
    if !db::tags::exists(&caller.app.db, &tag).await? {
        return Err(not_found("tag"));
    }
    list(&caller, Source::Tag(tag), parameters).await
}

pub(super) async fn of_domain(
    caller: Caller,
    Path(name): Path<String>,
    mut parameters: Parameters,
) -> Answer {
    let domain = caller.domain(&name)?;
    if !caller.app.domains.all().contains_key(&domain) {
        return Err(not_found("domain"));
    }

    let scope = Scope { domain: Some(domain), ..parameters.take_scope(&caller)? };
    list_in(&caller, Source::AllLinks, scope, parameters).await
}

pub(super) async fn orphans(caller: Caller, mut parameters: Parameters) -> Answer {
    let kind = parameters.take::<String>("type")?;
    list(&caller, orphans_of_type(kind.as_deref()), parameters).await
}

pub(super) async fn delete_of_link(
    caller: Caller,
    found: CountedLink,
    mut parameters: Parameters,
) -> Answer {
    // The domain is not a filter here, but a part of the link's name.
    parameters.take_all("domain");
    parameters.reject_rest()?;

    let deleted = retention::delete_clicks(&caller.app.db, found.link.id).await?;
    Ok(Json(json!({ "deletedVisits": deleted })))
}

pub(super) async fn delete_orphans(caller: Caller, parameters: Parameters) -> Answer {
    parameters.reject_rest()?;

    let mut deleted = 0;
    for orphan in Orphan::ALL {
        deleted += retention::delete_clicks(&caller.app.db, orphan.id()).await?;
    }
    Ok(Json(json!({ "deletedVisits": deleted })))
}

/// Selects the orphan visits (visits that belong to no link) of the type `name`, or of all types if
/// `name` is `None`.
fn orphans_of_type(name: Option<&str>) -> Source {
    let orphans = Orphan::ALL.into_iter().filter(|it| name.is_none_or(|name| it.name() == name));
    Source::AnyOf(orphans.map(Orphan::id).collect())
}

async fn list(caller: &Caller, source: Source, mut parameters: Parameters) -> Answer {
    let scope = parameters.take_scope(caller)?;
    list_in(caller, source, scope, parameters).await
}

async fn list_in(
    caller: &Caller,
    source: Source,
    scope: Scope,
    mut parameters: Parameters,
) -> Answer {
    // Accept `excludeBots`, but ignore it, because no stored visit is marked as a bot's.
    parameters.take::<bool>("excludeBots")?;
    let page = parameters.into_page(MAX_PAGE)?;

    let clicks = db::clicks::list(&caller.app.db, &source, &scope, page).await?;
    // Count after listing, so that the total includes every click in the list, even if new clicks
    // arrive in between.
    let total = db::clicks::count(&caller.app.db, &source, &scope).await?;
    Ok(paginated("visits", clicks.iter().map(describe), page, total))
}

fn describe(click: &Click) -> Value {
    let mut visit = json!({
        "referer": click.referrer,
        "date": date(click.at),
        "userAgent": click.agent,
        "visitedUrl": click.url,
        "visitLocation": null,
        "potentialBot": false,
    });

    if let Some(orphan) = Orphan::ALL.into_iter().find(|orphan| orphan.id() == click.link) {
        visit["type"] = orphan.name().into();
    }
    visit
}
