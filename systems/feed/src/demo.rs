//! Generates the demo's users, follows, and posts. Nobody can sign in as a generated user unless
//! there is an account with that user's name.

use std::collections::BTreeSet;
use std::time::Duration;

use common::Db;
use common::db::DbError;
use common::time::now;
use fastrand::Rng;
use voussoir::trie::Nanos;

use crate::db::demo::{self, DemoPost};
use crate::ids::{Cursor, LAYOUT};
use crate::post::PostId;
use crate::ranking;
use crate::reactions::Reaction;
use crate::user::UserId;

const ADA: UserId = UserId(1);
const BOB: UserId = UserId(2);
/// The demo's celebrity, who has up to 20,000 followers.
const STELLA: UserId = UserId(3);

/// The number of users that one SQL statement inserts.
const BATCH: usize = 500;

/// The age of the oldest post, in milliseconds.
const HISTORY: i64 = 48 * 3600 * 1000;

/// The timeout for one SQL statement. It is long because a node holds a lock while it generates the
/// demo. If a second node starts meanwhile, a single statement has to wait for that lock.
const TIMEOUT: Duration = Duration::from_secs(600);

const NAMES: [&str; 12] = [
    "amara", "bruno", "chen", "dalia", "emil", "farah", "goran", "hana", "ivo", "june", "kofi",
    "lena",
];
const EVENTS: [&str; 9] = [
    "Walked across the old stone bridge",
    "Baked bread with far too many seeds",
    "Finished the last chapter",
    "Repaired my grandfather's bicycle",
    "Saw a heron at the canal",
    "Planted six kinds of tomatoes",
    "Took the slow train to the coast",
    "Found the bug in my own code",
    "Played the cello on the roof",
];
const TIMES: [&str; 5] =
    ["before breakfast", "in the rain", "with an old friend", "at sunset", "today"];
const REMARKS: [&str; 6] = [
    "I would do it again.",
    "Now it is time for tea.",
    "Ask me anything.",
    "Best hour of the week.",
    "Nobody believes me.",
    "More tomorrow.",
];

/// Fills an empty database with `users` users and the same number of posts. Does nothing if `users`
/// is 3 or less.
pub(crate) async fn fill(db: &Db, users: u32) -> Result<(), DbError> {
    let users = i64::from(users);
    let mut tx = db.with_timeout(TIMEOUT).begin().await?;
    if users <= STELLA.0 || !demo::lock_if_empty(&mut tx).await? {
        return Ok(());
    }

    tracing::info!("creating {users} users for the demo");
    let mut crowd = Crowd { users, random: Rng::with_seed(7), start: now() - HISTORY, last_id: 0 };
    for first in (1..=users).step_by(BATCH) {
        let batch = (first..=users).take(BATCH);

        let names = batch.clone().map(|id| (UserId(id), crowd.name(UserId(id)))).collect();
        demo::insert_users(&mut tx, names, crowd.start).await?;

        let follows = batch.clone().flat_map(|id| crowd.follows(UserId(id))).collect();
        demo::insert_follows(&mut tx, follows).await?;

        let posts: Vec<_> = batch.map(|number| crowd.post(number)).collect();
        demo::insert_posts(&mut tx, &posts).await?;
    }

    demo::derive_the_rest(&mut tx).await?;
    tx.commit().await
}

struct Crowd {
    users: i64,
    random: Rng,
    start: i64,
    /// The id of the last follow or like.
    last_id: i64,
}

impl Crowd {
    fn name(&mut self, id: UserId) -> String {
        match id {
            ADA => "ada".to_owned(),
            BOB => "bob".to_owned(),
            STELLA => "stella".to_owned(),
            _ => format!("{}_{id}", self.pick(&NAMES)),
        }
    }

    /// Chooses the authors that `follower` follows. Returns the id, the follower, and the author of
    /// each follow.
    fn follows(&mut self, follower: UserId) -> Vec<(Cursor, UserId, UserId)> {
        let count = if follower <= STELLA { 150 } else { 20 };
        let mut authors: BTreeSet<_> = (0..count).map(|_| self.popular_user()).collect();

        for (author, followers) in [(ADA, 120), (BOB, 40), (STELLA, 20_000)] {
            // The users with the lowest ids follow this author. The author is one of them and
            // cannot follow themselves, so include one extra user.
            if follower.0 <= followers + 1 {
                authors.insert(author);
            }
        }

        authors.remove(&follower);
        authors.into_iter().map(|author| (self.next_id(), follower, author)).collect()
    }

    fn post(&mut self, number: i64) -> DemoPost {
        let created = self.start + HISTORY * (number - 1) / self.users;
        let first_id = LAYOUT.min_id_at(Nanos::from_millis(created.unsigned_abs()));

        let is_famous = number % (self.users / 10).max(2) == 0;
        let likes = if is_famous { self.random.u32(20..90) } else { self.random.u32(..4) };
        let fans: BTreeSet<_> = (0..likes).map(|_| self.popular_user()).collect();

        DemoPost {
            id: PostId(first_id.to_i64() + number),
            author: if is_famous { STELLA } else { UserId(self.random.i64(BOB.0..=self.users)) },
            created,
            text: format!("{} {}. {}", self.pick(&EVENTS), self.pick(&TIMES), self.pick(&REMARKS)),
            weight: ranking::add_points(None, created, fans.len() as f64 * Reaction::Like.points()),
            likes: fans.into_iter().map(|fan| (self.next_id(), fan)).collect(),
        }
    }

    /// Picks a random user, with a bias toward small ids so that a few users get thousands of
    /// followers.
    fn popular_user(&mut self) -> UserId {
        let others = (self.users - STELLA.0) as f64;
        UserId(STELLA.0 + 1 + (self.random.f64().powi(2) * others) as i64)
    }

    fn next_id(&mut self) -> Cursor {
        self.last_id += 1;
        Cursor(self.last_id)
    }

    fn pick(&mut self, strings: &[&'static str]) -> &'static str {
        strings[self.random.usize(..strings.len())]
    }
}
