//! Sorts a feed by age, reactions, relationship, kind of content, and diversity.

use std::collections::{HashMap, HashSet};

use common::time::now;

use crate::app::{App, Fault};
use crate::error::{FeedError, Result};
use crate::tables::reactions::{decay, nanos};
use crate::tables::{Post, Reaction, Window};

/// The number of newest posts that compete.
const CANDIDATES: u16 = 500;

/// The milliseconds by which the clocks of nodes may differ.
const CLOCK_TOLERANCE: i64 = 60_000;

/// Returns the best posts of a feed, or `None` if the ranking fails, is slow, or is overloaded.
pub(crate) async fn top(app: &App, reader: i64, window: Window) -> Option<Vec<i64>> {
    let ranked = app.ranking.for_key(&reader).call_async(|_| rank(app, reader, window)).await;
    ranked.inspect_err(|error| tracing::warn!(%error, "cannot rank a feed")).ok()
}

async fn rank(app: &App, reader: i64, window: Window) -> Result<Vec<i64>> {
    let fault = *app.ranking_fault.lock();
    match fault {
        Fault::Works => {}
        Fault::Hangs => std::future::pending().await,
        Fault::Fails => return Err(FeedError::unavailable("an operator has broken the ranking")),
    }
    let ids = app.tables.feed(reader, Window { limit: CANDIDATES, ..window }).await?;
    let posts = app.posts(&ids).await?;
    let authors: Vec<_> = posts.values().map(|post| post.author).collect();
    let closeness = closeness(app, reader, &authors).await?;

    let now = now();
    let candidates = ids.iter().filter_map(|&id| {
        let post = posts.get(&id)?;
        let shown = posts.get(&post.boost_of.unwrap_or(id))?;
        let relationship = 1.0 + closeness.get(&post.author).unwrap_or(&0.0);
        let score = (freshness(shown, now) + reactions(shown, now)) * relationship * kind(shown);
        Some(Candidate { id, shown: shown.id, author: post.author, score })
    });
    Ok(diversify(candidates.collect()).take(window.limit.into()).collect())
}

struct Candidate {
    id: i64,
    /// The post itself, or the post that it boosts.
    shown: i64,
    author: i64,
    score: f64,
}

/// Returns 1 for a new post, and half as much after each half-life.
fn freshness(post: &Post, now: i64) -> f64 {
    // A post from a wrong clock must not lead all feeds for a year.
    if post.created > now + CLOCK_TOLERANCE {
        return 0.0;
    }
    decay().score(nanos(now), decay().weight(nanos(post.created), 1.0))
}

/// Grows slowly with the recent reactions, so that celebrities do not hide all friends.
fn reactions(post: &Post, now: i64) -> f64 {
    // The weight also contains reactions that were taken back, or that came from a wrong clock.
    let at_most = post.likes as f64 * Reaction::Like.points()
        + post.boosts as f64 * Reaction::Boost.points()
        + post.replies as f64 * Reaction::Reply.points();
    decay().score(nanos(now), post.weight.unwrap_or_default()).min(at_most).ln_1p()
}

/// Returns a bonus for authors that the reader often reacts to, and for authors that follow the reader.
async fn closeness(app: &App, reader: i64, authors: &[i64]) -> Result<HashMap<i64, f64>> {
    let favorites = app.tables.favorite_authors(reader).await?.into_iter();
    let mut bonus: HashMap<_, _> =
        favorites.map(|(author, count)| (author, (count as f64).ln_1p() / 2.0)).collect();
    for friend in app.tables.followers_among(reader, authors).await? {
        *bonus.entry(friend).or_default() += 0.5;
    }
    Ok(bonus)
}

fn kind(post: &Post) -> f64 {
    match post.content.media.first() {
        Some(media) if media.content_type.starts_with("video/") => 1.5,
        Some(_) => 1.3,
        None if post.reply_to.is_some() => 0.6,
        None => 1.0,
    }
}

/// Returns the best ids first. Shows a boosted post only once, and halves each further post of an author.
fn diversify(mut candidates: Vec<Candidate>) -> impl Iterator<Item = i64> {
    let best_first = |a: &Candidate, b: &Candidate| b.score.total_cmp(&a.score);
    candidates.sort_by(best_first);
    let (mut shown, mut factors) = (HashSet::new(), HashMap::new());
    candidates.retain(|candidate| shown.insert(candidate.shown));
    for candidate in &mut candidates {
        let factor = factors.entry(candidate.author).or_insert(1.0);
        candidate.score *= *factor;
        *factor /= 2.0;
    }
    candidates.sort_by(best_first);
    candidates.into_iter().map(|candidate| candidate.id)
}
