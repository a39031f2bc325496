//! Creates and edits links.

use std::collections::BTreeSet;
use std::num::NonZero;

use axum::Json;
use http::StatusCode;
use jiff::Timestamp;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::error::{Answer, problem};
use super::links::{Named, describe};
use crate::app::Context;
use crate::domains::Redirects;
use crate::link::Link;
use crate::tables::reports::Filter;
use crate::{check, codes};

/// The most tags of a link.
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
    /// Checks the changes, and returns a function that applies them. The link then belongs to the team.
    fn check(self, context: &Context) -> Answer<impl Fn(Link) -> Link + use<>> {
        let url = self.long_url.map(|url| context.target(&url)).transpose()?;
        let title = self.title.map(|title| check::text(&title.unwrap_or_default())).transpose()?;
        let tags = self.tags.map(|tags| tags.iter().map(|tag| check::tag(tag)).collect());
        let tags: Option<BTreeSet<_>> = tags.transpose()?;
        check::at_most(MAX_TAGS, tags.iter().flatten().count(), "tags")?;
        let time = |time: Option<Timestamp>| time.map(Timestamp::as_millisecond);
        Ok(move |link: Link| Link {
            url: url.clone().unwrap_or(link.url),
            title: title.clone().unwrap_or(link.title),
            tags: tags.clone().map_or(link.tags, Vec::from_iter),
            crawlable: self.crawlable.unwrap_or(link.crawlable),
            forward_query: self.forward_query.unwrap_or(link.forward_query),
            starts_at: self.valid_since.map_or(link.starts_at, time),
            expires_at: self.valid_until.map_or(link.expires_at, time),
            max_clicks: self.max_visits.map_or(link.max_clicks, |max| Some(max?.get().into())),
            by_team: true,
            ..link
        })
    }
}

pub(super) async fn edit(
    context: Context,
    Named(link, _): Named,
    changes: Json<Changes>,
) -> Answer {
    let apply = changes.0.check(&context)?;
    context.app.links.change(link.name(), |link| link.map(apply)).await?;
    let Named(link, clicks) = Named::find(&context.app, &link.name()).await?;
    Ok(Json(describe(&context, &link, clicks)))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NewLink {
    long_url: String,
    custom_slug: Option<String>,
    domain: Option<String>,
    /// A number, which the web interface sends as text.
    short_code_length: Option<Value>,
    find_if_exists: Option<bool>,
    #[serde(flatten)]
    changes: Changes,
}

pub(super) async fn create(context: Context, Json(new): Json<NewLink>) -> Answer {
    let length = new.short_code_length.unwrap_or(codes::LENGTH.into()).to_string();
    let Ok(length @ 4..=10) = length.trim_matches('"').parse() else {
        return Err(check::invalid(format!("Invalid shortCodeLength {length}: expected 4 to 10.")));
    };
    let (app, apply) = (&context.app, new.changes.check(&context)?);
    let link = apply(Link {
        url: context.target(&new.long_url)?,
        code: new.custom_slug.map(check::alias).transpose()?.unwrap_or_default(),
        domain: context.domain(&new.domain.unwrap_or_default())?,
        forward_query: true,
        ..Link::default()
    });
    if new.find_if_exists == Some(true) {
        let filter = Filter::new("url = ?", &link.url).and("domain = ?", &link.domain);
        for (old, clicks) in
            app.reports.links(&filter, "order by created_at desc limit 1000").await?
        {
            // Never true for the link of a stranger, who could let it expire and then give it another target.
            if ["", &old.code].contains(&&*link.code) && apply(old.clone()) == old {
                return Ok(Json(describe(&context, &old, clicks)));
            }
        }
    }
    if !app.domains.all().contains_key(&link.domain) {
        app.domains.save(&link.domain, &Redirects::new()).await?;
    }
    let taken = || problem(StatusCode::BAD_REQUEST, "non-unique-slug", "This alias is taken.");
    let link = app.links.create(link, length).await?.ok_or_else(taken)?;
    Ok(Json(describe(&context, &link, 0)))
}
