//! Turns ids into Mastodon's JSON. The rows are loaded in batches, instead of one query per id.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use axum::Json;
use axum::response::Response;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::Answer;
use super::access::Viewer;
use super::paging::Paging;
use crate::error::{FeedError, Result};
use crate::ids::Cursor;
use crate::media::Media;
use crate::notification::{Kind, Notification};
use crate::post::{Delivery, Post, PostId};
use crate::reactions::Reaction;
use crate::user::{User, UserId};
use crate::{db, text};

/// The posts, users, and reactions from which the entities of one response are built.
pub(super) struct Rows<'a> {
    origin: &'a str,
    posts: HashMap<PostId, Arc<Post>>,
    users: HashMap<UserId, Arc<User>>,
    own_reactions: HashSet<(PostId, Reaction)>,
}

impl Viewer {
    /// Loads `posts`, their authors, and the additional `users`.
    pub(super) async fn rows(&self, posts: &[PostId], mut users: Vec<UserId>) -> Result<Rows<'_>> {
        let posts = self.app.cache.posts(posts).await?;
        users.extend(posts.values().map(|post| post.author));
        let users = self.app.cache.users(users).await?;

        let mut own_reactions = HashSet::new();
        if let Some(user) = self.user.filter(|_| !posts.is_empty()) {
            let ids: Vec<_> = posts.keys().copied().collect();
            own_reactions.extend(db::reactions::among(&self.app.db, user, &ids).await?);
        }
        Ok(Rows { origin: &self.origin, posts, users, own_reactions })
    }

    /// Returns `id`, or the boosted post's id if `id` is a boost, and fails with 404 if the post
    /// does not exist. This asks the database, because a cache may still hold a deleted post.
    pub(super) async fn find(&self, id: PostId) -> Result<PostId> {
        db::posts::shown(&self.app.db, id).await?.ok_or(FeedError::NotFound("post"))
    }

    /// Responds with a post. The caller must have checked that it exists, or have just written it.
    pub(super) async fn status(&self, id: PostId) -> Answer {
        let rows = self.rows(&[id], Vec::new()).await?;
        rows.status(id).map(Json).ok_or(FeedError::NotFound("post"))
    }

    pub(super) async fn status_page(
        &self,
        page: Vec<(Cursor, PostId)>,
        paging: &Paging,
    ) -> Result<Response> {
        let (cursors, ids): (Vec<_>, Vec<_>) = page.into_iter().unzip();
        let rows = self.rows(&ids, Vec::new()).await?;
        Ok(paging.respond(cursors.into_iter().zip(ids.iter().map(|&id| rows.status(id)))))
    }

    pub(super) async fn require_user(&self, id: UserId) -> Result<()> {
        let users = self.app.cache.users(vec![id]).await?;
        if users.is_empty() { Err(FeedError::NotFound("user")) } else { Ok(()) }
    }

    pub(super) async fn account(&self, id: UserId) -> Answer {
        self.accounts(&[id]).await?.pop().map(Json).ok_or(FeedError::NotFound("user"))
    }

    pub(super) async fn accounts(&self, ids: &[UserId]) -> Result<Vec<Value>> {
        let rows = self.rows(&[], ids.to_vec()).await?;
        Ok(ids.iter().filter_map(|&id| rows.account(id)).collect())
    }

    pub(super) async fn account_page(
        &self,
        page: Vec<(Cursor, UserId)>,
        paging: &Paging<40>,
    ) -> Result<Response> {
        let rows = self.rows(&[], page.iter().map(|&(_, id)| id).collect()).await?;
        Ok(paging.respond(page.into_iter().map(|(cursor, id)| (cursor, rows.account(id)))))
    }
}

impl Rows<'_> {
    pub(super) fn status(&self, id: PostId) -> Option<Value> {
        let origin = self.origin;
        let post = self.posts.get(&id)?;
        let content = &post.content;
        let url = format!("{origin}/#post={id}");
        let has = |reaction| self.own_reactions.contains(&(post.shown(), reaction));

        let mut status = json!({
            "id": id.to_string(),
            "uri": url,
            "url": url,
            "created_at": time(post.created),
            "content": text::html(content, origin),
            "language": content.language,
            "spoiler_text": content.warning,
            "sensitive": content.sensitive,
            "in_reply_to_id": post.reply_to.map(|id| id.to_string()),
            "in_reply_to_account_id": content.reply_to_user.map(|id| id.to_string()),
            "favourites_count": post.likes,
            "reblogs_count": post.boosts,
            "replies_count": post.replies,
            "favourited": has(Reaction::Like),
            "reblogged": has(Reaction::Boost),
            // An extra field that tells our own web page whether the post is delivered by fan-out
            // on read. Other clients ignore the field.
            "pulled": post.delivery == Delivery::Pulled,
            // Constants for features that we do not support.
            "visibility": "public", "muted": false, "bookmarked": false,
            "emojis": [], "card": null, "poll": null, "edited_at": null,
        });

        status["account"] = self.account(post.author)?;
        status["media_attachments"] =
            content.media.iter().map(|file| attachment(origin, file)).collect();
        status["mentions"] =
            content.mentions.iter().map(|(id, name)| mention(origin, *id, name)).collect();
        status["tags"] = content.hashtags.iter().map(|name| hashtag(origin, name)).collect();
        status["reblog"] = match post.boost_of {
            Some(original) => self.status(original)?,
            None => Value::Null,
        };
        Some(status)
    }

    fn account(&self, id: UserId) -> Option<Value> {
        let origin = self.origin;
        let user = self.users.get(&id)?;
        let avatar = format!("{origin}/avatar.png");
        let last_posted = (user.last_posted > 0).then(|| timestamp(user.last_posted));

        Some(json!({
            "id": id.to_string(),
            "url": format!("{origin}/#user={id}"),
            "username": user.name,
            "acct": user.name,
            "display_name": user.name,
            "created_at": time(user.created),
            "last_status_at": last_posted.map(|time| time.strftime("%F").to_string()),
            "statuses_count": user.posts,
            "followers_count": user.followers,
            "following_count": user.following,
            // Constants for features that we do not support.
            "avatar": avatar, "avatar_static": avatar, "header": avatar, "header_static": avatar,
            "note": "", "locked": false, "bot": false, "group": false, "discoverable": true,
            "emojis": [], "fields": [],
        }))
    }

    pub(super) fn notification(&self, notification: &Notification) -> Option<Value> {
        let mut entity = json!({
            "id": notification.id.to_string(),
            "type": notification_type(notification.kind),
            "created_at": time(notification.created),
        });

        entity["account"] = self.account(notification.sender)?;
        if let Some(post) = notification.post {
            entity["status"] = self.status(post)?;
        }
        Some(entity)
    }
}

pub(super) fn notification_type(kind: Kind) -> &'static str {
    match kind {
        Kind::Like => "favourite",
        Kind::Follow => "follow",
        Kind::Mention => "mention",
        Kind::Boost => "reblog",
    }
}

pub(super) fn attachment(origin: &str, media: &Media) -> Value {
    let url = format!("{origin}/media/{}", media.name);
    let kind = media.content_type.split('/').next();

    json!({
        "id": media.id.to_string(),
        "type": kind,
        "description": media.description,
        "url": url,
        "text_url": url,
        "preview_url": (kind == Some("image")).then_some(&url),
        "remote_url": null, "blurhash": null, "meta": {},
    })
}

pub(super) fn hashtag(origin: &str, name: &str) -> Value {
    json!({ "name": name, "url": format!("{origin}/#tag={name}"), "history": [] })
}

fn mention(origin: &str, id: UserId, name: &str) -> Value {
    let url = format!("{origin}/#user={id}");
    json!({ "id": id.to_string(), "username": name, "acct": name, "url": url })
}

pub(super) fn time(millis: i64) -> String {
    format!("{:.3}", timestamp(millis))
}

fn timestamp(millis: i64) -> Timestamp {
    Timestamp::from_millisecond(millis).unwrap_or_default()
}
