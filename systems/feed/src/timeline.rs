//! The home timeline: a page of the posts of everybody whom the reader follows.
//!
//! A page merges three sources, each of which is sorted by id, and so by time:
//!
//! 1. the reader's own posts;
//! 2. the rows that [fan-out on write](crate::fanout) has pushed to the reader;
//! 3. the posts that were not pushed, which the reader pulls from each author (fan-out on read).
//!
//! No source has to supply more than one page. The third one uses a partial index of the posts that are not pushed, so
//! an ordinary author costs one lookup that finds nothing. [One statement](db::timelines::merge) reads all three, or a
//! post whose fan-out ends between two statements would be in neither.

use common::Db;
use common::db::DbError;

use crate::db;
use crate::db::timelines::Pull;
use crate::ids::{Cursor, Window};
use crate::post::PostId;
use crate::user::UserId;

pub(crate) async fn page(db: &Db, reader: UserId, window: Window) -> Result<Vec<PostId>, DbError> {
    let page = db::timelines::merge(db, reader, window, Pull::NotPushed).await?;

    // Read after the page, because the horizon may move meanwhile.
    let horizon = db::settings::horizon(db).await?;
    if searched_after(&page, window) >= horizon {
        return Ok(page);
    }

    // Posts this old have been trimmed from timelines. Pulling all of them is slower, but few readers go back so far.
    db::timelines::merge(db, reader, window, Pull::Everything).await
}

/// Returns the id above which the page must be complete.
fn searched_after(page: &[PostId], window: Window) -> Cursor {
    let is_full = page.len() == usize::from(window.limit);
    match page.last() {
        Some(oldest) if is_full && !window.is_forward => Cursor(oldest.0 - 1),
        _ => window.after,
    }
}
