//! Turns ids into Mastodon's JSON. The number of queries does not depend on the number of ids.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{caller::Caller, text};
use crate::error::{FeedError, Result};
use crate::tables::{Media, Person, Post, Reaction};

/// The result of most handlers.
pub(super) type Answer = Result<Json<Value>>;

/// The rows that the entities of one response need.
struct Rows<'a> {
    origin: &'a str,
    posts: HashMap<i64, Arc<Post>>,
    people: HashMap<i64, Arc<Person>>,
    own_reactions: Vec<(i64, String)>,
}

impl Caller {
    /// Returns the posts that still exist, in the order of `ids`.
    pub(super) async fn statuses(&self, ids: &[i64]) -> Result<Vec<Value>> {
        let rows = self.rows(ids, Vec::new()).await?;
        Ok(ids.iter().filter_map(|&id| rows.status(id)).collect())
    }

    pub(super) async fn status(&self, id: i64) -> Answer {
        self.statuses(&[id]).await?.pop().map(Json).ok_or(FeedError::NotFound("post"))
    }

    pub(super) async fn accounts(&self, ids: &[i64]) -> Result<Vec<Value>> {
        let rows = self.rows(&[], ids.to_vec()).await?;
        Ok(ids.iter().filter_map(|&id| rows.account(id)).collect())
    }

    pub(super) async fn account(&self, id: i64) -> Answer {
        self.accounts(&[id]).await?.pop().map(Json).ok_or(FeedError::NotFound("person"))
    }

    pub(super) async fn notifications(&self, ids: &[i64]) -> Result<Vec<Value>> {
        let all = self.app.tables.notifications(self.id, ids).await?;
        let (posts, senders): (Vec<_>, _) = all.iter().map(|one| (one.post, one.sender)).unzip();
        let rows = self.rows(&posts, senders).await?;
        let entities = all.iter().filter_map(|one| {
            let mut entity = json!({
                "id": one.id.to_string(), "type": one.kind, "created_at": time(one.created),
                "account": rows.account(one.sender)?,
            });
            if one.kind != "follow" {
                entity["status"] = rows.status(one.post)?;
            }
            Some(entity)
        });
        Ok(entities.collect())
    }

    async fn rows(&self, posts: &[i64], mut people: Vec<i64>) -> Result<Rows<'_>> {
        let posts = self.app.posts(posts).await?;
        people.extend(posts.values().map(|post| post.author));
        let ids: Vec<_> = posts.keys().copied().collect();
        let own_reactions = self.app.tables.reactions(self.id, &ids).await?;
        Ok(Rows {
            origin: &self.origin,
            posts,
            people: self.app.people(people).await?,
            own_reactions,
        })
    }
}

impl Rows<'_> {
    fn status(&self, id: i64) -> Option<Value> {
        let (post, origin) = (self.posts.get(&id)?, self.origin);
        let (content, url) = (&post.content, format!("{origin}/#post={id}"));
        let has = |reaction: Reaction| {
            let shown = post.boost_of.unwrap_or(id);
            self.own_reactions.iter().any(|(post, kind)| *post == shown && kind == reaction.name())
        };
        let media: Vec<_> = content.media.iter().map(|media| attachment(origin, media)).collect();
        let mentions = content.mentions.iter().map(|(id, name)| {
            json!({ "id": id.to_string(), "username": name, "acct": name, "url": format!("{origin}/#person={id}") })
        });
        let mut status = json!({
            "id": id.to_string(), "uri": url, "url": url, "created_at": time(post.created),
            "content": text::html(&content.text), "language": content.language,
            "spoiler_text": content.warning, "sensitive": content.sensitive, "visibility": "public",
            "media_attachments": media, "mentions": mentions.collect::<Value>(),
            "in_reply_to_id": post.reply_to.map(|id| id.to_string()),
            "in_reply_to_account_id": content.reply_to_person.map(|id| id.to_string()),
            "favourites_count": post.likes, "reblogs_count": post.boosts, "replies_count": post.replies,
            "favourited": has(Reaction::Like), "reblogged": has(Reaction::Boost),
            "muted": false, "bookmarked": false, "tags": [], "emojis": [],
            "card": null, "poll": null, "edited_at": null, "reblog": null,
            // For our page. Other clients ignore it.
            "pulled": post.is_pulled,
        });
        status["account"] = self.account(post.author)?;
        if let Some(original) = post.boost_of {
            status["reblog"] = self.status(original)?;
        }
        Some(status)
    }

    fn account(&self, id: i64) -> Option<Value> {
        let (person, origin) = (self.people.get(&id)?, self.origin);
        let picture = format!("{origin}/avatar.png");
        Some(json!({
            "id": person.id.to_string(), "url": format!("{origin}/#person={id}"),
            "username": person.name, "acct": person.name, "display_name": person.name,
            "created_at": time(person.created), "statuses_count": person.posts,
            "followers_count": person.followers, "following_count": person.following,
            "avatar": picture, "avatar_static": picture, "header": picture, "header_static": picture,
            "note": "", "locked": false, "bot": false, "group": false, "last_status_at": null,
            "emojis": [], "fields": [],
        }))
    }
}

pub(super) fn attachment(origin: &str, media: &Media) -> Value {
    let (url, kind) =
        (format!("{origin}/media/{}", media.name), media.content_type.split('/').next());
    json!({
        "id": media.id.to_string(), "type": kind, "description": media.description,
        "url": url, "text_url": url, "preview_url": (kind == Some("image")).then_some(&url),
        "remote_url": null, "blurhash": null, "meta": {},
    })
}

fn time(millis: i64) -> String {
    format!("{:.3}", Timestamp::from_millisecond(millis).unwrap_or_default())
}
