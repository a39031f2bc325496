//! Creates and edits links.

use std::collections::BTreeSet;
use std::num::NonZero;

use axum::Json;
use http::StatusCode;
use jiff::Timestamp;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::error::{Answer, problem};
use super::links::{self, describe};
use crate::api::caller::Caller;
use crate::api::validate;
use crate::codes;
use crate::db::search::{CountedLink, Filter, Order};
use crate::db::{self, Page, Scope};
use crate::domains::Redirects;
use crate::error::{Result, invalid};
use crate::link::Link;
use crate::links::Commit;

/// The maximum number of tags of a link.
const MAX_TAGS: usize = 50;

/// A field that a client can leave out to keep its value, or set to `null` to remove its value.
type Nullable<T> = Option<Option<T>>;

fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    json: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(json).map(Some)
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Changes {
    long_url: Option<String>,
    tags: Option<BTreeSet<String>>,
    crawlable: Option<bool>,
    forward_query: Option<bool>,
    #[serde(deserialize_with = "nullable")]
    title: Nullable<String>,
    #[serde(deserialize_with = "nullable")]
    valid_since: Nullable<Timestamp>,
    #[serde(deserialize_with = "nullable")]
    valid_until: Nullable<Timestamp>,
    #[serde(deserialize_with = "nullable")]
    max_visits: Nullable<NonZero<u32>>,
}

impl Changes {
    /// Validates the strings, and normalizes them.
    fn validate(mut self, caller: &Caller) -> Result<Self> {
        if let Some(url) = &mut self.long_url {
            *url = caller.target(url)?;
        }
        if let Some(Some(title)) = &mut self.title {
            *title = validate::text(title)?;
        }
        if let Some(tags) = &mut self.tags {
            *tags = tags.iter().map(|tag| validate::tag(tag)).collect::<Result<_>>()?;
            validate::at_most(MAX_TAGS, tags.len(), "tags")?;
        }
        Ok(self)
    }

    /// Applies the changes to a link, and sets `by_team` to record that the link was created or
    /// edited with the team's API key.
    fn apply(&self, link: Link) -> Link {
        let millis = |time: Option<Timestamp>| time.map(Timestamp::as_millisecond);
        Link {
            url: self.long_url.clone().unwrap_or(link.url),
            title: self.title.clone().map_or(link.title, Option::unwrap_or_default),
            tags: self.tags.clone().map_or(link.tags, Vec::from_iter),
            crawlable: self.crawlable.unwrap_or(link.crawlable),
            forward_query: self.forward_query.unwrap_or(link.forward_query),
            starts_at: self.valid_since.map_or(link.starts_at, millis),
            expires_at: self.valid_until.map_or(link.expires_at, millis),
            max_clicks: self.max_visits.map_or(link.max_clicks, |max| Some(max?.get().into())),
            by_team: true,
            ..link
        }
    }
}

pub(super) async fn edit(
    caller: Caller,
    found: CountedLink,
    Json(changes): Json<Changes>,
) -> Answer {
    let changes = changes.validate(&caller)?;
    let name = found.link.name();

    caller.app.links.change(&name, |link| link.map(|link| changes.apply(link))).await?;
    Ok(Json(describe(&caller, &links::find(&caller.app, &name).await?)))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NewLink {
    long_url: String,
    custom_slug: Option<String>,
    domain: Option<String>,
    /// The length of the generated code. It is a `Value` because Shlink's web interface sends the
    /// number as a string.
    short_code_length: Option<Value>,
    find_if_exists: Option<bool>,
    #[serde(flatten)]
    changes: Changes,
}

pub(super) async fn create(caller: Caller, Json(new): Json<NewLink>) -> Answer {
    let app = &caller.app;
    let length = new.short_code_length.as_ref().map_or(Ok(codes::LENGTH), parse_length)?;
    let changes = new.changes.validate(&caller)?;
    let link = changes.apply(Link {
        url: caller.target(&new.long_url)?,
        code: new.custom_slug.map(validate::alias).transpose()?.unwrap_or_default(),
        domain: caller.domain(&new.domain.unwrap_or_default())?,
        forward_query: true,
        ..Link::default()
    });

    if new.find_if_exists == Some(true)
        && let Some(found) = find_equivalent(&caller, &link, &changes).await?
    {
        return Ok(Json(describe(&caller, &found)));
    }

    if !app.domains.all().contains_key(&link.domain) {
        app.domains.save(&link.domain, Redirects::new()).await?;
    }

    let Some(link) = app.links.create(link, length, Commit::Implicit).await? else {
        return Err(problem(StatusCode::BAD_REQUEST, "non-unique-slug", "This alias is taken."));
    };
    Ok(Json(describe(&caller, &CountedLink { link, clicks: 0 })))
}

fn parse_length(length: &Value) -> Result<u32> {
    match length.to_string().trim_matches('"').parse() {
        Ok(length @ 4..=10) => Ok(length),
        _ => Err(invalid(format!("Invalid shortCodeLength {length}: expected 4 to 10."))),
    }
}

/// Returns a link to the same target that already has all the requested options.
///
/// This skips an anonymous client's link, unless the team has edited it. The team must not rely on
/// an anonymous link, because its creator may have set it to expire. Once that link is deleted,
/// anybody can claim its code for another target.
async fn find_equivalent(
    caller: &Caller,
    new: &Link,
    changes: &Changes,
) -> Result<Option<CountedLink>> {
    let scope = Scope { domain: Some(new.domain.clone()), ..Scope::default() };
    let url = Some(new.url.clone());
    let filter = Filter { scope, url, hides_anonymous: true, ..Filter::default() };
    let page = Page { size: 1_000, number: 1 };
    let candidates = db::search::list(&caller.app.db, &filter, Order::NEWEST_FIRST, page).await?;

    Ok(candidates.into_iter().find(|CountedLink { link: old, .. }| {
        (new.code.is_empty() || new.code == old.code) && changes.apply(old.clone()) == *old
    }))
}
