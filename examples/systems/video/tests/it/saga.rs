//! Workers that crash, ffmpeg that does not end, and publications that are undone.

use std::time::{Duration, Instant};

use clap::Parser;
use common::Store;
use futures_util::future::join_all;
use sqlx::{AnyConnection, AssertSqlSafe, Connection, Executor};
use testing::{Data, eventually, ok, status};
use tokio::net::TcpSocket;

use crate::support::{
    NO_WORKER, Person, download, get, http, is_postgres, names_below, new_data, objects, start,
    start_nodes, text, until_nothing_is_left_over,
};
use crate::tools::{Tools, is_running, tiny_clip};
use crate::uploads::original;

const STEPS: [&str; 6] = ["fetch", "probe", "transcode", "store", "publish", "announce"];

/// Returns statements that add and remove a trigger, which keeps a worker from finishing a step.
fn trap(data: &Data, step: usize) -> (String, &'static str) {
    let when =
        format!("update on steps for each row when (new.step = {step} and new.state = 'done')");
    if is_postgres(data) {
        let wait = "create function wait() returns trigger language plpgsql \
                    as 'begin perform pg_advisory_xact_lock(1); return new; end'";
        let add = format!("{wait}; create trigger trap before {when} execute function wait()");
        (
            add + "; select 1 from pg_advisory_lock(1)",
            "select pg_advisory_unlock(1); drop function wait cascade",
        )
    } else {
        let endless =
            "with recursive c(x) as (select 1 union all select x from c) select count(*) from c";
        (
            format!("create trigger trap before {when} begin select ({endless}); end"),
            "drop trigger trap",
        )
    }
}

async fn crash_in(step: usize, file: &[u8], one_at_a_time: &tokio::sync::Mutex<()>) {
    let (turn, data) = (one_at_a_time.lock().await, new_data());
    let mut worker = start(&data, &[]);
    let store = Store::open(&data.store("video"), &[]).await.unwrap();
    // The trap of PostgreSQL needs one session.
    sqlx::any::install_default_drivers();
    let mut db = AnyConnection::connect(&data.store("video")).await.unwrap();
    let (add, remove) = trap(&data, step);
    db.execute(AssertSqlSafe(add)).await.unwrap();

    let ada = Person::new(&worker, "ada").await;
    let id = ada.upload(STEPS[step], file).await;
    eventually(&format!("the step {} has its effect", STEPS[step]), async || {
        let steps = sqlx::query("select 1 from steps").fetch_all(store.pool()).await.unwrap();
        steps.len() > step
            && (step < 3 || !names_below(&data, &format!("videos/{id}")).await.is_empty())
            && (step < 4 || ada.video(&id).await["state"] == "ready")
    })
    .await;
    worker.kill();
    let killed = Instant::now();
    db.execute(remove).await.unwrap();
    assert_eq!(original(&data, &id).await, file, "the original is kept until the end");
    let next = start(&data, &[]);
    drop(turn);

    eventually("another worker continues", async || {
        let first_attempt = sqlx::query("select 1 from jobs where queue = 'saga' and attempts = 1");
        first_attempt.fetch_optional(store.pool()).await.unwrap().is_none()
    })
    .await;
    assert!(killed.elapsed() < Duration::from_secs(60));
    let video = ada.at(&next).until(&id, "ready").await;
    until_nothing_is_left_over(&data, &video).await;
    download(&next, &format!("{}0-1.m4s", text(&video["files"]))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_worker_continues_after_a_crash_in_each_step() {
    let (Some(file), one_at_a_time) = (tiny_clip(), tokio::sync::Mutex::new(())) else { return };
    // The six wait for their leases together.
    join_all((0..STEPS.len()).map(|step| crash_in(step, &file, &one_at_a_time))).await;
}

#[tokio::test]
async fn ffmpeg_ends_with_its_worker() {
    let Some(tools) = Tools::with_endless_ffmpeg() else { return };
    let mut node = tools.start(&new_data(), &[]);
    Person::new(&node, "ada").await.upload("Endless", &tiny_clip().unwrap()).await;
    let is_running = tools.until_ffmpeg_runs().await;
    assert!(is_running());
    node.kill();
    eventually("ffmpeg has ended", async || !is_running()).await;
}

#[tokio::test]
async fn ffmpeg_ends_at_its_time_limit() {
    let Some(tools) = Tools::with_endless_ffmpeg() else { return };
    let node = tools.start(&new_data(), &["--time-limit", "2s"]);
    let ada = Person::new(&node, "ada").await;
    let id = ada.upload("Endless", &tiny_clip().unwrap()).await;
    assert!(text(&ada.until(&id, "failed").await["error"]).contains("limit of 2s"));
    eventually("ffmpeg has ended", async || !tools.last_ffmpeg().is_some_and(is_running)).await;
}

#[tokio::test]
async fn a_deletion_stops_ffmpeg_and_leaves_nothing() {
    let (Some(tools), data) = (Tools::with_endless_ffmpeg(), new_data()) else { return };
    let node = tools.start(&data, &[]);
    let ada = Person::new(&node, "ada").await;
    let id = ada.upload("Endless", &tiny_clip().unwrap()).await;
    let (is_running, video) = (tools.until_ffmpeg_runs().await, ada.video(&id).await);
    assert_eq!(status(ada.request(&format!("DELETE /videos/{id}"))).await, 204);
    eventually("ffmpeg has ended", async || !is_running()).await;
    until_nothing_is_left_over(&data, &video).await;
}

#[tokio::test]
async fn uploads_wait_until_ffmpeg_is_installed() {
    let (Some(file), tools) = (tiny_clip(), Tools::without_ffmpeg()) else { return };
    let node = tools.start(&new_data(), &["--attempts", "1"]);
    let ada = Person::new(&node, "ada").await;
    let id = ada.upload("Early", &file).await;
    assert_eq!(get(&node, "/status").await["needs_ffmpeg"], true);
    assert_eq!(ada.video(&id).await["state"], "waiting");
    tools.install("");
    ada.until(&id, "ready").await;
}

#[tokio::test]
async fn a_lost_original_ends_with_a_reason() {
    let (Some(file), data) = (tiny_clip(), new_data()) else { return };
    let node = start(&data, &NO_WORKER);
    let ada = Person::new(&node, "ada").await;
    let id = ada.upload("Lost", &file).await;
    objects(&data).delete_all("uploads").await.unwrap();
    let _worker = start(&data, &[]);
    assert!(text(&ada.until(&id, "failed").await["error"]).contains("original is lost"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_publication_is_undone_and_can_be_tried_again() {
    const TOKEN: &str = "a-token-for-the-video-service";
    let (Some(file), data) = (tiny_clip(), new_data()) else { return };
    // This socket refuses connections, and keeps other tests from getting the port of the feed.
    let reserved = TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = reserved.local_addr().unwrap();
    let url = format!("http://{address}");
    let options = ["--feed", &url, "--feed-token", TOKEN, "--attempts", "2"];
    let (node, _worker) = start_nodes(&data, &options);
    let bob = Person::new(&node, "bob").await;
    let id = bob.upload("Holidays", &file).await;

    let video = bob.until(&id, "failed").await;
    assert_eq!(video["error"], "The server could not tell the feed.");
    let steps = video["steps"].as_array().unwrap().iter();
    let undone = steps.filter(|step| step["state"] == "undone").map(|step| &step["step"]);
    assert_eq!(undone.collect::<Vec<_>>(), STEPS);
    assert_eq!(status(http().get(node.url(&format!("/videos/{id}")))).await, 404);
    assert_eq!(names_below(&data, &format!("videos/{id}")).await, [""; 0]);

    let place = Data::local();
    let line = format!(
        "feed --listen {address} --data {} --no-demo --add-account bob --demo-password secret \
         --service-token video={TOKEN}",
        place.folder().display()
    );
    let feed = feed::start(feed::Options::parse_from(line.split_whitespace())).await.unwrap();
    assert_eq!(status(bob.request(&format!("POST /videos/{id}/retry"))).await, 204);
    until_nothing_is_left_over(&data, &bob.until(&id, "ready").await).await;
    let posts = ok(http().get(format!("{url}/api/v1/timelines/public")).bearer_auth(TOKEN)).await;
    let [post] = &posts.as_array().unwrap()[..] else { panic!("{posts}") };
    assert_eq!(post["account"]["username"], "bob");
    assert!(text(&post["content"]).contains(&format!("/?watch={id}")), "{post}");
    feed.stop().await;
}
