//! Crashes, wrong clocks, a full disk, and a backup.

use futures_util::future::join_all;
use serde_json::json;
use testing::{Data, FakeClock, Program, SmallDisk, answer, is_long, until};

use crate::support::{EMPTY, FEED, HTTP, IMAGE, Site, User, id, ids};

#[tokio::test]
async fn after_a_crash_during_a_fan_out_each_follower_has_the_post_once() {
    let mut site = Site::start(EMPTY).await;
    let star = site.user("star").await;
    let fan = site.user("fan").await;
    // Add 4,999 fake followers with small ids. The real fan has the largest id, so the fan-out
    // reaches them last.
    fan.follow(&star).await;
    let numbers = "with recursive numbers(n) as
                   (select 1 union all select n + 1 from numbers where n < 4999)";
    site.sql(&format!(
        "{numbers} insert into follows(follower, followed) select n, {} from numbers",
        star.id
    ))
    .await;

    let half_done = "select post from timelines group by post having count(*) < 5000";
    let mut posts = Vec::new();
    let mut interrupted = 0;

    while interrupted < if is_long() { 3 } else { 1 } {
        assert!(posts.len() < 100, "no crash has hit a fan-out");
        let new = join_all((0..3).map(|_| star.post("news"))).await;
        let begun = format!("select post from timelines where reader = 1 and post = {}", new[0]);
        until("the fan-out has begun", async || !site.sql(&begun).await.is_empty()).await;

        site.nodes.iter_mut().for_each(Program::kill);
        interrupted += i32::from(site.sql(half_done).await.iter().any(|post| new.contains(post)));
        if !is_long() {
            site.sql("update jobs set due = 0 where lease <> 0").await;
        }
        site.nodes.iter_mut().for_each(Program::restart);

        posts.extend(new);
        posts.sort_by_key(|&post| -post);
        assert_eq!(fan.feed().await, posts);
    }

    star.delete(posts.remove(0)).await;
    site.settle().await;

    assert_eq!(
        site.sql("select count(*) from timelines group by post").await,
        vec![5000; posts.len()]
    );
    assert_eq!(
        site.sql("select id from posts where delivery = 'pushed' order by id desc").await,
        posts
    );
    assert_eq!(fan.feed().await, posts);
}

#[tokio::test]
async fn new_posts_use_fan_out_on_read_while_too_many_fan_out_jobs_are_queued() {
    let site = Site::start(EMPTY).await;
    let ada = site.user("ada").await;
    let bob = site.user("bob").await;
    ada.follow(&bob).await;
    let numbers = "with recursive numbers(n) as
                   (select 0 union all select n + 1 from numbers where n < 10000)";
    let jobs = "insert into jobs(id, queue, payload, due) \
                select cast(n as text), 'timelines', '', now_ms() + 3600000 from numbers";
    site.sql(&format!("{numbers} {jobs}")).await;
    bob.post("in a rush").await;
    assert_eq!(ada.get("timelines/home").await[0]["pulled"], true);
}

#[tokio::test]
async fn a_clock_that_jumps_by_a_year_neither_loses_nor_reorders_posts() {
    let Some(clock) = FakeClock::new("+0") else { return };
    let data = Data::local();
    let options = [EMPTY, &["--ranking-timeout", "25s"]].concat();
    let mut site = Site::of(vec![clock.start(FEED, &data, &options)], data).await;
    let ada = site.user("ada").await;
    let bob = site.user("bob").await;
    ada.follow(&bob).await;

    let mut posts = Vec::new();
    for offset in ["+0", "+365d", "-365d", "+0"] {
        clock.set(offset);
        posts.insert(0, bob.post(offset).await);
        site.settle().await;
        site.crash();
        assert_eq!(ada.feed().await, posts);
    }

    assert_eq!(ids(&ada.get("timelines/list/1").await)[..2], [posts[0], posts[3]]);
}

#[tokio::test]
async fn posts_stay_in_order_when_one_node_has_a_wrong_clock() {
    if std::env::var_os("TEST_STORE").is_none() {
        return testing::skip("several nodes need TEST_STORE");
    }
    let Some(clock) = FakeClock::new("+0") else { return };
    let site = Site::start(EMPTY).await;
    let ada = site.user("ada").await;
    let wrong = [clock.start(FEED, &site.data, EMPTY)];
    let there = User::new(&wrong, ada.token.clone()).await;

    let mut posts = Vec::new();
    for offset in ["+365d", "-365d"] {
        clock.set(offset);
        posts.insert(0, there.post(offset).await);
        posts.insert(0, ada.post("here").await);
    }
    assert_eq!(ada.feed().await, posts);
}

#[tokio::test]
async fn with_a_full_disk_writes_fail_but_feeds_are_still_served() {
    let options = ["--no-demo", "--service-token", "bot=0123456789abcdef"];
    let Some((node, disk)) = SmallDisk::start(FEED, &Data::local(), &options) else { return };
    let nodes = [node];
    let bot = User::new(&nodes, "0123456789abcdef".to_owned()).await;
    let before = bot.post("before").await;

    disk.fill();
    assert_eq!(answer(bot.draft(&json!({ "status": "lost" }))).await.0, 503);
    assert_eq!(answer(bot.upload(IMAGE)).await.0, 503);
    assert_eq!(bot.feed().await, [before]);

    disk.free();
    let after = id(&bot.post_file(IMAGE).await);
    assert_eq!(bot.feed().await, [after, before]);
}

#[tokio::test]
async fn a_restored_backup_has_the_uploaded_images_and_reuses_no_post_id() {
    let data = Data::local();
    let copy = Data::local();
    let site = Site::of(vec![Program::start(FEED, &data, EMPTY)], data.clone()).await;
    let ada = site.user("ada").await;
    let saved = id(&ada.post_file(IMAGE).await);
    std::fs::remove_dir(copy.directory()).unwrap();
    assert!(data.back_up(FEED, copy.directory()));
    let lost = ada.post("after the backup").await;
    drop(site);

    let restored = [Program::start(FEED, &copy, EMPTY)];
    let ada = User::new(&restored, ada.token).await;
    let feed = ada.get("timelines/home").await;
    assert_eq!(ids(&feed), [saved]);
    let image = HTTP.get(feed[0]["media_attachments"][0]["url"].as_str().unwrap()).send().await;
    assert_eq!(image.unwrap().bytes().await.unwrap(), IMAGE);
    assert!(ada.post("after the restore").await > lost);
}
