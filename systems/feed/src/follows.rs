//! Following and unfollowing. Both update the follower's timeline in the same transaction, so the
//! next timeline page that the follower reads is already correct.

use crate::app::App;
use crate::cache::Change;
use crate::db;
use crate::error::{FeedError, Result};
use crate::ids::Cursor;
use crate::notification::{Kind, Notification};
use crate::user::{User, UserId};

/// The maximum number of users that one user can follow. This limits the work for a page of the
/// feed, which has to look up each followed user.
const MAX_FOLLOWING: i64 = 5000;

/// Adds a follow, or changes whether an existing follow shows the author's boosts. A new follow
/// shows them by default.
pub(crate) async fn follow(
    app: &App,
    follower: UserId,
    author: UserId,
    shows_boosts: Option<bool>,
) -> Result<()> {
    if follower == author {
        return Err(FeedError::Forbidden("You cannot follow yourself.".to_owned()));
    }

    let turn = app.ids.turn().await?;
    let mut change = app.cache.begin().await?;
    let following = lock_both(&mut change, follower, author).await?.following;
    let tx = &mut change.tx;

    let exists = db::follows::update(tx, follower, author, shows_boosts).await?;
    if !exists {
        if following >= MAX_FOLLOWING {
            let detail = format!("You can follow at most {MAX_FOLLOWING} users.");
            return Err(FeedError::Invalid(detail));
        }
        db::timelines::add_author(tx, follower, author).await?;

        let id = Cursor(turn.next_id(tx).await?);
        db::follows::insert(tx, id, follower, author, shows_boosts.unwrap_or(true)).await?;
        let notification = Notification::new(id, Kind::Follow, follower, None);
        db::notifications::insert(tx, &notification, &[author]).await?;
    }

    change.commit().await
}

pub(crate) async fn unfollow(app: &App, follower: UserId, author: UserId) -> Result<()> {
    let mut change = app.cache.begin().await?;
    lock_both(&mut change, follower, author).await?;

    if db::follows::delete(&mut change.tx, follower, author).await? {
        db::timelines::remove_author(&mut change.tx, follower, author).await?;
    }
    change.commit().await
}

/// Locks both users, and returns the follower. The smaller id is locked first, or two users who
/// follow each other at the same time could deadlock.
async fn lock_both(change: &mut Change, follower: UserId, author: UserId) -> Result<User> {
    let first = change.lock_user(follower.min(author)).await?;
    let second = change.lock_user(follower.max(author)).await?;
    Ok(if first.id == follower { first } else { second })
}
