//! The home timeline: a page of the posts of everybody whom the reader follows.
//!
//! A page merges three sources, each of which is sorted by id, and so by time:
//!
//! 1. the reader's own posts;
//! 2. the rows that [fan-out on write](crate::fanout) has pushed to the reader;
//! 3. the posts that were not pushed, which the reader pulls from each author (fan-out on read).
//!
//! No source has to supply more than one page. The third uses a partial index of the posts that are
//! not pushed, so an ordinary author costs one index lookup that finds nothing. We read all three
//! sources in [one statement](db::timelines::merge), because a post whose fan-out finishes between
//! two statements could be missed by both.

use common::Db;
use common::db::DbError;

use crate::db;
use crate::db::timelines::Pull;
use crate::ids::{Cursor, Window};
use crate::post::PostId;
use crate::user::UserId;

pub(crate) async fn page(db: &Db, reader: UserId, window: Window) -> Result<Vec<PostId>, DbError> {
    let page = db::timelines::merge(db, reader, window, Pull::NotPushed).await?;

    // The horizon is the id up to which old posts have been trimmed from timelines. Read it after
    // the page. Otherwise, it could move between the two reads, and we would miss the posts that
    // were just trimmed.
    let horizon = db::settings::horizon(db).await?;
    if searched_after(&page, window) >= horizon {
        return Ok(page);
    }

    // The page reaches back to posts that have been trimmed from timelines, so read the posts of
    // all followed authors directly instead. That is slower, but few readers go back this far.
    db::timelines::merge(db, reader, window, Pull::Everything).await
}

/// Returns the exclusive lower bound of the range of ids that the page covers.
fn searched_after(page: &[PostId], window: Window) -> Cursor {
    let is_full = page.len() == usize::from(window.limit);
    match page.last() {
        Some(oldest) if is_full && !window.is_forward => Cursor(oldest.0 - 1),
        _ => window.after,
    }
}
