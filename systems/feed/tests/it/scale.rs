//! Benchmarks of reading feeds and writing posts. They need `VOUSSOIR_LONG=1`, a release build, and
//! a quiet machine.

use std::cell::Cell;
use std::time::{Duration, Instant};

use common::db::Sql;
use futures_util::future::join_all;
use reqwest::{Client, RequestBuilder};
use serde::de::IgnoredAny;
use serde_json::json;
use testing::{Program, is_long, ok, skip};

use crate::support::{Site, User};

struct Bench {
    site: Site,
    operator: User,
    /// An HTTP client that reuses its connections, as apps do.
    client: Client,
    names: Vec<String>,
    time: Duration,
}

impl Bench {
    async fn start(options: &[&str]) -> Self {
        let start = Instant::now();
        let site = Site::start(&[options, &["--limit", "100000/s"]].concat()).await;
        let names: Vec<String> = site.db.all(Sql::new("select name from users")).await.unwrap();
        println!("{} users created in {:.1?}", names.len(), start.elapsed());

        let operator = site.user("ada").await;
        Self { site, operator, client: Client::new(), names, time: Duration::from_secs(8) }
    }

    /// Builds a request on behalf of a random user.
    fn request(&self, method: &str, path: &str) -> RequestBuilder {
        let request = self.operator.request(method, path).build().unwrap();
        let request = RequestBuilder::from_parts(self.client.clone(), request);
        request.header("act-for", fastrand::choice(&self.names).unwrap())
    }

    /// Reads feeds at a fixed rate, and prints their latency. We measure from each request's
    /// planned start, so that a stall shows up in the results. This avoids coordinated omission.
    async fn read(&self, title: &str, path: &str, rate: u32) {
        let cpu = || self.site.nodes.iter().map(Program::cpu).sum::<Duration>();
        let start = Instant::now();
        let used = cpu();
        let count = rate * self.time.as_secs() as u32;
        let posts = Cell::new(0);
        let plain = Cell::new(0);

        let requests = (0..count).map(async |number| {
            let due = start + Duration::from_secs(number.into()) / rate;
            tokio::time::sleep_until(due.into()).await;
            let response =
                self.request("GET", path).send().await.unwrap().error_for_status().unwrap();
            let is_plain =
                response.headers().get("feed-order").is_some_and(|order| order == "plain");
            let page: Vec<IgnoredAny> = response.json().await.unwrap();
            plain.update(|sum| sum + u32::from(is_plain));
            posts.update(|sum| sum + page.len());
            due.elapsed()
        });

        let mut times = join_all(requests).await;
        times.sort();
        println!(
            "{title}, {rate}/s: P50 {:.1?}, P99 {:.1?}, {:.1} posts per page, \
             {} fallbacks, {:.0}/s per core",
            times[times.len() / 2],
            times[times.len() * 99 / 100],
            posts.get() as f64 / f64::from(count),
            plain.get(),
            f64::from(count) / cpu().saturating_sub(used).as_secs_f64(),
        );
    }

    /// Posts repeatedly, waits for each fan-out to finish, and prints the throughput.
    async fn write(&self, title: &str, post: impl AsyncFn()) {
        let count =
            async |table| self.site.sql(&format!("select count(*) from {table}")).await[0] as f64;
        let posts = count("posts").await;
        let rows = count("timelines").await;
        let start = Instant::now();

        while start.elapsed() < self.time {
            post().await;
            self.site.settle().await;
        }

        let seconds = start.elapsed().as_secs_f64();
        let posts = count("posts").await - posts;
        let rows = count("timelines").await - rows;
        println!(
            "{title}: {:.1} posts/s, {:.0} rows per post, {:.0} rows/s, \
             {:.0} machines for 3.5 million rows/s",
            posts / seconds,
            rows / posts,
            rows / seconds,
            (3.5e6 * seconds / rows).ceil(),
        );
    }

    /// Keeps `connections` requests in flight, and prints how many succeed per second.
    async fn saturate(
        &self,
        title: &str,
        connections: usize,
        request: impl Fn() -> RequestBuilder,
    ) {
        let start = Instant::now();
        let count = Cell::new(0);
        join_all((0..connections).map(async |_| {
            while start.elapsed() < self.time {
                let response = request().send().await.unwrap();
                count.update(|count| count + u32::from(response.status().is_success()));
                response.bytes().await.unwrap();
            }
        }))
        .await;
        println!("{title}: {:.0}/s", f64::from(count.get()) / start.elapsed().as_secs_f64());
    }
}

/// Measures the write throughput, which is limited because new likes and posts all take an id from
/// the same row. With `--pull-from 0`, posts are not copied into followers' timelines, so no
/// fan-out competes with the writes.
#[tokio::test]
async fn measures_likes_and_posts_per_second() {
    if !is_long() {
        return skip("a benchmark, only with VOUSSOIR_LONG");
    }
    let bench = Bench::start(&["--users", "5000", "--pull-from", "0"]).await;
    let posts = bench.site.sql("select id from posts").await;

    let like = || format!("statuses/{}/favourite", fastrand::choice(&posts).unwrap());
    bench.saturate("likes", 32, || bench.request("POST", &like())).await;
    bench.saturate("posts", 32, || bench.request("POST", "statuses?status=news")).await;
}

#[tokio::test]
async fn measures_feed_latency_during_fan_out_and_other_load() {
    if !is_long() {
        return skip("a benchmark, only with VOUSSOIR_LONG");
    }
    let rate = 200;
    let bench = Bench::start(&["--users", "100000"]).await;
    let typical = Sql::new("select name from users order by abs(followers - 300) limit 100");
    let typical: Vec<String> = bench.site.db.all(typical).await.unwrap();
    let stella = bench.site.user("stella").await;

    bench.read("feeds", "timelines/home", rate).await;

    bench.operator.set(json!({ "pull_from": 1_000_000 })).await;
    tokio::join!(
        bench.write("the celebrity", async || _ = stella.post("to all followers").await),
        bench.read("feeds during her fan-outs", "timelines/home", rate),
    );

    bench.read("ranked feeds", "timelines/list/1", rate).await;
    bench.operator.set(json!({ "ranking": "hangs" })).await;
    bench.read("feeds while the ranking hangs", "timelines/list/1", rate).await;

    let post =
        |name| ok(bench.operator.draft(&json!({ "status": "news" })).header("act-for", name));
    bench
        .write("authors with about 300 followers", async || {
            join_all(typical.iter().map(post)).await;
        })
        .await;

    // Give a bot 100,000 replies, and list its posts with `exclude_replies`. No post matches, so
    // each request has to read all 100,000 replies.
    let bot = bench.site.user("bot").await;
    let replies = format!(
        "with recursive numbers(n) as
             (select 1 union all select n + 1 from numbers where n < 100000)
         insert into posts(id, author, created, content, delivery, reply_to)
         select 1000000000 + n, {}, 1, '{{}}', 'pulled', 0 from numbers",
        bot.id
    );
    bench.site.sql(&replies).await;
    let filtered = format!("accounts/{}/statuses?exclude_replies=1", bot.id);
    tokio::join!(
        bench.saturate("searches in 100,000 posts", 50, || bot.request("GET", &filtered)),
        bench.read("feeds during these searches", "timelines/home", rate / 4),
    );

    // Stored timelines contain only the posts after the `horizon` setting. Move it past all posts,
    // as if nobody had posted for two weeks, so that each page must be assembled from the posts of
    // all followed authors.
    bench.site.sql("update settings set horizon = (select max(id) from posts)").await;
    bench.read("feeds from before the horizon", "timelines/home", rate).await;

    let memory = bench.site.nodes.iter().map(Program::peak_memory).max().unwrap() / 1_000_000;
    println!("peak memory: {memory} MB");
    assert!(memory < 500);
}
