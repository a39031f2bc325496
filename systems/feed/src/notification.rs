//! A notification about a new follower, a mention, or a reaction.
//!
//! A notification is stored in the same transaction as the follow, post, or reaction that caused
//! it, and has the same id as that cause. Notifications are therefore never lost, and they [become
//! visible in order](crate::ids).

use crate::ids::Cursor;
use crate::post::PostId;
use crate::user::UserId;

pub(crate) struct Notification {
    pub(crate) id: Cursor,
    pub(crate) kind: Kind,
    pub(crate) sender: UserId,
    /// The post that the notification is about, or `None` for a new follower.
    pub(crate) post: Option<PostId>,
    pub(crate) created: i64,
}

common::db::from_row!(Notification { id, kind, sender, post, created });

impl Notification {
    pub(crate) fn new(id: Cursor, kind: Kind, sender: UserId, post: Option<PostId>) -> Self {
        Self { id, kind, sender, post, created: common::time::now() }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Like,
    Follow,
    Mention,
    Boost,
}

common::db::text_enum!(Kind {
    Like = "favourite",
    Follow = "follow",
    Mention = "mention",
    Boost = "reblog",
});
