//! The benchmark. Without `VOUSSOIR_LONG=1`, it only checks that it runs.

use std::cell::Cell;
use std::time::{Duration, Instant};

use common::db::Sql;
use futures_util::future::join_all;
use reqwest::Client;
use serde::de::IgnoredAny;
use serde_json::json;
use testing::{Program, is_long, ok};

use crate::support::{Site, User};

struct Bench {
    site: Site,
    operator: User,
    /// Keeps its connections, as apps do.
    client: Client,
    names: Vec<String>,
    time: Duration,
}

impl Bench {
    /// Creates a request of a random user.
    fn request(&self, method: &str, path: &str) -> reqwest::RequestBuilder {
        let request = self.operator.request(method, path).build().unwrap();
        let request = reqwest::RequestBuilder::from_parts(self.client.clone(), request);
        request.header("act-for", fastrand::choice(&self.names).unwrap())
    }

    /// Reads at a fixed rate. Times count from the planned start, so a stall cannot hide.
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
            "{title}, {rate}/s: P50 {:.1?}, P99 {:.1?}, {:.1} posts per page, {} fallbacks, {:.0}/s per core",
            times[times.len() / 2],
            times[times.len() * 99 / 100],
            posts.get() as f64 / f64::from(count),
            plain.get(),
            f64::from(count) / cpu().saturating_sub(used).as_secs_f64(),
        );
    }

    /// Posts again and again, and counts until the last timeline is written.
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
            "{title}: {:.1} posts/s, {:.0} rows per post, {:.0} rows/s, {:.0} machines for 3.5 million rows/s",
            posts / seconds,
            rows / posts,
            rows / seconds,
            (3.5e6 * seconds / rows).ceil(),
        );
    }
}

#[tokio::test]
async fn feeds_arrive_while_posts_are_pushed() {
    let (users, rate, seconds) = if is_long() { ("100000", 200, 12) } else { ("300", 10, 1) };
    let start = Instant::now();
    let site = Site::start(&["--users", users, "--limit", "100000/s"]).await;
    println!("{users} users created in {:.1?}", start.elapsed());
    let names = async |select: &'static str| -> Vec<String> {
        site.db.all(Sql::new(select)).await.unwrap()
    };
    let mut typical = names("select name from users order by abs(followers - 300) limit 100").await;
    if !is_long() {
        // They post concurrently. On a busy machine, the last of 100 would wait for too long.
        typical.truncate(8);
    }
    let names = names("select name from users").await;
    let operator = site.user("ada").await;
    let stella = site.user("stella").await;
    let bench =
        Bench { site, operator, client: Client::new(), names, time: Duration::from_secs(seconds) };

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

    let memory = bench.site.nodes.iter().map(Program::peak_memory).max().unwrap() / 1_000_000;
    println!("peak memory: {memory} MB");
    assert!(memory < 500);
}
