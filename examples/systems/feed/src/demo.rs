//! Makes up people, follows, and posts. The people have no accounts, so nobody can sign in as one of them.

use std::collections::BTreeSet;

use common::time::now;
use fastrand::Rng;

use crate::error::Result;
use crate::ids::LAYOUT;
use crate::tables::demo::{self, DemoPost};
use crate::tables::{Write, reactions::nanos};

const ADA: i64 = 1;
const BOB: i64 = 2;
/// The celebrity.
const STELLA: i64 = 3;

/// The number of people per statement.
const BATCH: usize = 500;

/// The age of the oldest post, in milliseconds.
const HISTORY: i64 = 48 * 3600 * 1000;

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

/// Fills an empty database with `people` people, and as many posts.
pub(crate) async fn fill(mut write: Write<'_>, people: i64) -> Result<()> {
    if people <= STELLA || !demo::is_empty(&mut write).await? {
        return Ok(());
    }
    tracing::info!("creating {people} people for the demo");
    let mut crowd = Crowd { people, random: Rng::with_seed(7), start: now() - HISTORY };
    for first in (1..=people).step_by(BATCH) {
        let batch = (first..=people).take(BATCH);
        let names = batch.clone().map(|id| (id, crowd.name(id))).collect();
        demo::add_people(&mut write, names, crowd.start).await?;
        let follows = batch.clone().flat_map(|id| crowd.follows(id)).collect();
        demo::add_follows(&mut write, follows).await?;
        let posts = batch.map(|number| crowd.post(number)).collect();
        demo::add_posts(&mut write, posts).await?;
    }
    demo::finish(&mut write, people).await
}

struct Crowd {
    people: i64,
    random: Rng,
    start: i64,
}

impl Crowd {
    fn name(&mut self, id: i64) -> String {
        match id {
            ADA => "ada".to_owned(),
            BOB => "bob".to_owned(),
            STELLA => "stella".to_owned(),
            _ => format!("{}_{id}", self.pick(&NAMES)),
        }
    }

    fn follows(&mut self, id: i64) -> Vec<(i64, i64)> {
        let count = if id <= STELLA { 150 } else { 20 };
        let mut followed: BTreeSet<_> = (0..count).map(|_| self.popular_person()).collect();
        for (person, followers) in [(ADA, 120), (BOB, 40), (STELLA, 20_000)] {
            // One of the first ids is that of the person.
            if id <= followers + 1 {
                followed.insert(person);
            }
        }
        followed.into_iter().filter(|&other| other != id).map(|other| (id, other)).collect()
    }

    /// Prefers small ids, so that a few people have thousands of followers.
    fn popular_person(&mut self) -> i64 {
        STELLA + 1 + (self.random.f64().powi(2) * (self.people - STELLA) as f64) as i64
    }

    fn post(&mut self, number: i64) -> DemoPost {
        let created = self.start + HISTORY * (number - 1) / self.people;
        let is_famous = number % (self.people / 10).max(2) == 0;
        let likes = if is_famous { self.random.u32(20..90) } else { self.random.u32(..4) };
        let liked_by: BTreeSet<_> = (0..likes).map(|_| self.popular_person()).collect();
        DemoPost {
            id: LAYOUT.min_id_at(nanos(created)).to_i64() + number,
            author: if is_famous { STELLA } else { self.random.i64(BOB..=self.people) },
            created,
            text: format!("{} {}. {}", self.pick(&EVENTS), self.pick(&TIMES), self.pick(&REMARKS)),
            liked_by: liked_by.into_iter().collect(),
        }
    }

    fn pick(&mut self, texts: &[&'static str]) -> &'static str {
        texts[self.random.usize(..texts.len())]
    }
}
