//! Compares the server's feeds with a naive model. The feeds must match the model whether posts are
//! pushed or pulled.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use futures_util::future::join_all;
use serde_json::json;
use testing::{Program, answer, is_long, ok, until};

use crate::support::{EMPTY, FEED, Site, User, id, ids};

/// A naive model of the changes that the server has acknowledged.
#[derive(Default)]
struct Model {
    /// Maps a post's id to its author and to the id of the post to display. A boost displays the
    /// boosted post, and any other post displays itself.
    posts: BTreeMap<i64, (i64, i64)>,
    /// For each `(follower, author)` pair, whether the follow shows boosts.
    follows: BTreeMap<(i64, i64), bool>,
}

impl Model {
    fn feed(&self, reader: i64) -> Vec<i64> {
        let posts = self.posts.iter().rev().filter(|&(id, (author, shown))| {
            let follow = self.follows.get(&(reader, *author));
            let is_followed = follow.is_some_and(|&shows_boosts| shows_boosts || id == shown);
            self.posts.contains_key(shown) && (*author == reader || is_followed)
        });
        posts.map(|(id, _)| *id).collect()
    }
}

/// Makes one random change as `me`, and applies it to the model. Users change only their own posts
/// and follows, so it does not matter to the model how their requests interleave.
async fn act(me: &User, users: &[User], model: &RefCell<Model>, random: &mut Rng) {
    let other = random.choice(users).unwrap();
    let posts: Vec<_> =
        model.borrow().posts.iter().map(|(id, (author, _))| (*id, *author)).collect();
    let own = posts.iter().rev().filter(|(_, author)| *author == me.id).nth(random.usize(..3));

    match (random.u8(..11), own, random.choice(&posts)) {
        (0..3, ..) if other.id != me.id => {
            let shows_boosts = random.bool();
            let path = format!("accounts/{}/follow?reblogs={shows_boosts}", other.id);
            ok(me.request("POST", &path)).await;
            model.borrow_mut().follows.insert((me.id, other.id), shows_boosts);
        }
        (3..6, ..) => {
            ok(me.request("POST", &format!("accounts/{}/unfollow", other.id))).await;
            model.borrow_mut().follows.remove(&(me.id, other.id));
        }
        (6, Some((post, _)), _) => {
            let (status, _) = answer(me.request("DELETE", &format!("statuses/{post}"))).await;
            let (_, shown) = model.borrow_mut().posts.remove(post).unwrap();
            assert!(status == 200 || (status == 404 && shown != *post), "{status}");
        }
        (7, _, Some((post, _))) => {
            match answer(me.request("POST", &format!("statuses/{post}/reblog"))).await {
                (200, boost) => {
                    model.borrow_mut().posts.insert(id(&boost), (me.id, id(&boost["reblog"])));
                }
                (status, _) => assert_eq!(status, 404),
            }
        }
        _ => {
            let post = me.post("random").await;
            model.borrow_mut().posts.insert(post, (me.id, post));
        }
    }
}

async fn timelines(site: &Site) -> [Vec<i64>; 2] {
    let column =
        async |name| site.sql(&format!("select {name} from timelines order by reader, post")).await;
    [column("reader").await, column("post").await]
}

#[tokio::test]
async fn feeds_match_the_model_after_random_changes_and_after_a_rebuild() {
    let seed = testing::seed();
    println!("seed {seed}");

    let mut site = Site::start(EMPTY).await;
    let users = join_all(["ada", "b", "c", "d", "e", "f", "g"].map(|name| site.user(name))).await;
    let model = RefCell::default();
    let mut random = Rng::with_seed(seed);

    let check = async || {
        for user in &users {
            assert_eq!(user.feed().await, Model::feed(&model.borrow(), user.id));
        }
    };

    // An author's posts are pushed to timelines until the author has `pull_from` followers, and are
    // pulled by readers from then on. Users have about three followers, so a threshold of 3 or 4
    // makes them switch often.
    for threshold in [3, 0, 4, 100] {
        users[0].set(json!({ "pull_from": threshold })).await;
        let actors = users.iter().map(|me| (me, random.fork())).map(async |(me, mut random)| {
            for _ in 0..if is_long() { 25 } else { 8 } {
                act(me, &users, &model, &mut random).await;
            }
        });
        join_all(actors).await;
        site.settle().await;
        check().await;
    }

    let crossed = "select author from posts group by author having count(distinct delivery) = 2";
    assert!(!site.sql(crossed).await.is_empty());
    let miscounted =
        "select id from users where posts <> (select count(*) from visible where author = users.id)
                      or followers <> (select count(*) from follows where followed = users.id)";
    assert!(site.sql(miscounted).await.is_empty());
    assert!(site.sql("select post from retractions").await.is_empty());

    let before = timelines(&site).await;
    site.sql("update timelines set post = -post").await;
    assert_ne!(timelines(&site).await, before);

    // Stop the nodes during the rebuild, because without Redis, a second node refuses to start.
    site.nodes.iter_mut().for_each(Program::kill);
    Program::start(FEED, &site.data, &["--no-demo", "--rebuild"]).stop();
    site.nodes.iter_mut().for_each(Program::restart);
    assert_eq!(timelines(&site).await, before);
    check().await;
}

#[tokio::test]
async fn paging_through_a_feed_while_posts_arrive_neither_skips_nor_repeats_a_post() {
    let site = Site::start(&[EMPTY, &["--pull-from", "2"]].concat()).await;
    let reader = site.user("ada").await;
    let authors = join_all(["b", "c", "d", "e"].map(|name| site.user(name))).await;
    join_all(authors.iter().map(|author| reader.follow(author))).await;
    authors[1].follow(&authors[0]).await;

    let each = if is_long() { 20 } else { 5 };
    let all = RefCell::new(BTreeSet::new());
    let is_writing = Cell::new(true);

    let write = async {
        let writers = authors.iter().cycle().take(8).map(async |author| {
            for _ in 0..each {
                let post = author.post("new").await;
                all.borrow_mut().insert(post);
            }
        });
        join_all(writers).await;
        is_writing.set(false);
    };

    let forward = async |limit| {
        let mut seen = Vec::new();
        loop {
            let was_writing = is_writing.get();
            let newest = seen.last().unwrap_or(&0);
            let page =
                ids(&reader.get(&format!("timelines/home?limit={limit}&min_id={newest}")).await);
            if page.is_empty() && !was_writing {
                return seen;
            }
            seen.extend(page.into_iter().rev());
        }
    };

    let backward = async {
        let mut passes = Vec::new();
        while is_writing.get() {
            passes.push(reader.feed().await);
        }
        passes
    };

    let ((), small, large, passes) = tokio::join!(write, forward(3), forward(80), backward);
    let all = Vec::from_iter(all.take());
    assert_eq!((all.len(), &small, &large), (8 * each, &all, &all));
    for pass in passes {
        assert!(pass.iter().rev().eq(&all[..pass.len()]));
    }
}

#[tokio::test]
async fn old_posts_are_trimmed_from_timelines_but_stay_in_the_feed() {
    let mut site = Site::start(EMPTY).await;
    let ada = site.user("ada").await;
    let bob = site.user("bob").await;
    ada.follow(&bob).await;

    let mut posts = Vec::new();
    for _ in 0..20 {
        posts.insert(0, bob.post("hello").await);
    }
    site.settle().await;

    site.sql(&format!("update posts set created = 1 where id <= {}", posts[10])).await;
    site.crash();

    until("timelines are trimmed", async || timelines(&site).await[1].len() == 10).await;
    assert_eq!(ada.feed().await, posts);
    assert_eq!(ids(&ada.get("timelines/home?min_id=0&limit=5").await), posts[15..]);
}
