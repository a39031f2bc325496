//! A client that polls a list with `min_id` misses nothing, while many users write to it on all
//! nodes.

use std::cell::Cell;

use fastrand::Rng;
use futures_util::future::join_all;
use serde_json::Value;
use testing::{answer, eventually, is_long};

use crate::support::{EMPTY, HTTP, Site, User, ids};

#[tokio::test]
async fn polling_with_min_id_misses_nothing_and_repeats_nothing() {
    let seed = testing::seed();
    println!("seed {seed}");
    let mut random = Rng::with_seed(seed);
    let steps = if is_long() { 200 } else { 5 };

    let site = Site::start(EMPTY).await;
    let ada = site.user("ada").await;
    let mut posts = Vec::new();
    for _ in 0..steps {
        posts.push(ada.post("hello").await);
    }
    let names: Vec<_> = (0..12).map(|number| format!("fan{number}")).collect();
    let fans = join_all(names.iter().map(|name| site.user(name))).await;

    let is_writing = Cell::new(true);
    let writers = fans.iter().map(|fan| write(fan, &ada, &posts, random.fork()));
    let writing = async {
        join_all(writers).await;
        is_writing.set(false);
    };

    let lists = [
        "notifications?limit=80".to_owned(),
        "notifications?limit=3".to_owned(),
        "timelines/public?limit=80".to_owned(),
        format!("accounts/{}/followers?limit=80", ada.id),
        format!("statuses/{}/favourited_by?limit=80", posts[0]),
    ];
    let polling = join_all(lists.iter().map(|list| poll(&ada, list, &is_writing)));
    let ((), polled) = tokio::join!(writing, polling);

    // Each fan causes one notification per step, plus one for following Ada.
    assert_eq!(polled[0].len(), fans.len() * (steps + 1));
    for (list, mut seen) in lists.iter().zip(polled) {
        seen.reverse();
        assert_eq!(seen, ids(&ada.all_pages(list).await.into()), "{list}");
    }
}

/// Makes a fan follow Ada, and do one random action for each of her posts. The actions differ in
/// length and wait for different locks, so their transactions overtake each other.
async fn write(fan: &User, ada: &User, posts: &[i64], mut random: Rng) {
    let follows_at = random.usize(..posts.len());
    let mut posts: Vec<_> = posts.iter().copied().enumerate().collect();
    random.shuffle(&mut posts);

    for (index, post) in posts {
        if index == follows_at {
            send(fan, &format!("accounts/{}/follow", ada.id), post).await;
        }

        // Every fan likes the first post, so that its `favourited_by` list grows.
        let path = match if index == 0 { 0 } else { random.u8(..4) } {
            0 => format!("statuses/{post}/favourite"),
            1 => format!("statuses/{post}/reblog"),
            2 => format!("statuses?status=reply&in_reply_to_id={post}"),
            _ => format!("statuses?status=@ada+@fan{}+%23news", random.u8(..12)),
        };
        send(fan, &path, post).await;
    }
}

/// Retries a change after a 503, because the wait for a lock can time out on a busy machine.
async fn send(fan: &User, path: &str, key: i64) {
    eventually(path, async || {
        let (status, body) = answer(fan.request("POST", path).header("idempotency-key", key)).await;
        assert!([200, 503].contains(&status), "{path}: {status} {body}");
        status == 200
    })
    .await;
}

/// Polls a list by following its `rel="prev"` links until the writers are done. Returns the ids
/// that it has seen, oldest first.
async fn poll(reader: &User, list: &str, is_writing: &Cell<bool>) -> Vec<i64> {
    let mut url =
        reader.request("GET", &format!("{list}&min_id=0")).build().unwrap().url().to_string();
    let mut seen = Vec::new();

    loop {
        let was_writing = is_writing.get();
        let response = HTTP.get(&url).bearer_auth(&reader.token).send().await.unwrap();
        let response = response.error_for_status().unwrap();

        match response.headers().get("link") {
            Some(links) => {
                links.to_str().unwrap().split(['<', '>']).nth(3).unwrap().clone_into(&mut url);
            }
            None if was_writing => continue,
            None => return seen,
        }
        seen.extend(ids(&response.json::<Value>().await.unwrap()).into_iter().rev());
    }
}
