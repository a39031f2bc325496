//! Likes, boosts, and replies: their counts, and their weight for the ranking.

use common::db::{DbError, Tx};
use common::time::now;

use crate::app::App;
use crate::error::{FeedError, Result};
use crate::ids::Cursor;
use crate::notification::{Kind, Notification};
use crate::post::{Post, PostId};
use crate::user::UserId;
use crate::{db, ranking};

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Reaction {
    Like,
    Boost,
    Reply,
}

common::db::text_enum!(Reaction { Like = "likes", Boost = "boosts", Reply = "replies" });

/// Adds a like, unless it exists.
pub(crate) async fn like(app: &App, user: UserId, post: PostId) -> Result<()> {
    let turn = app.ids.turn().await?;
    let mut change = app.cache.begin().await?;
    let post = change.lock_post(post).await?.ok_or(FeedError::NotFound("post"))?;
    let tx = &mut change.tx;

    if !db::reactions::is_active(tx, user, post.id, Reaction::Like).await? {
        let id = Cursor(turn.next_id(tx).await?);
        add(tx, id, user, &post, Reaction::Like).await?;

        let notification = Notification::new(id, Kind::Like, user, Some(post.id));
        db::notifications::insert(tx, &notification, &[post.author]).await?;
    }

    change.commit().await
}

pub(crate) async fn unlike(app: &App, user: UserId, post: PostId) -> Result<()> {
    let mut change = app.cache.begin().await?;
    change.lock_post(post).await?;
    remove(&mut change.tx, user, post, Reaction::Like).await?;
    change.commit().await
}

/// Records a reaction, and updates the post's count and weight. The caller must have locked the
/// post.
pub(crate) async fn add(
    tx: &mut Tx,
    id: Cursor,
    sender: UserId,
    post: &Post,
    reaction: Reaction,
) -> Result<(), DbError> {
    let is_first = db::reactions::add(tx, id, sender, post, reaction).await?;

    // Only a user's first reaction of each kind adds weight, and the author's own reactions add
    // none. Otherwise, one user could push a post up by unliking and liking it repeatedly.
    let adds_weight = is_first && sender != post.author;
    let weight = adds_weight.then(|| ranking::add_points(post.weight, now(), reaction.points()));
    db::posts::count_reaction(tx, post.id, reaction, 1, weight).await
}

/// Undoes a reaction, if there is one. The caller must have locked the post.
pub(crate) async fn remove(
    tx: &mut Tx,
    sender: UserId,
    post: PostId,
    reaction: Reaction,
) -> Result<(), DbError> {
    if db::reactions::remove(tx, sender, post, reaction).await? {
        db::posts::count_reaction(tx, post, reaction, -1, None).await?;
    }
    Ok(())
}

impl Reaction {
    /// Returns what this reaction is worth in the ranking, where a new post starts with 1 point.
    pub(crate) fn points(self) -> f64 {
        match self {
            Self::Like => 0.5,
            Self::Boost | Self::Reply => 1.0,
        }
    }
}
