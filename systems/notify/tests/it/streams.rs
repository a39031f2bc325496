//! Tests that a stream of one or more topics misses no message, despite reconnects, lost hints, and
//! lost commits. A *hint* is the signal that a node sends after committing a message. If a hint is
//! lost, a *sweep*, which polls the database every second, finds the message.
//!
//! The scenarios of a test have their own users and run concurrently, because they spend most of
//! their time waiting for the next sweep.

use std::time::Duration;

use common::db::{Db, Tx, sql};
use fastrand::Rng;
use futures_util::future::join_all;
use reqwest::Response;
use serde_json::{Value, json};
use testing::{eventually, is_long, status};
use tokio::time::{sleep, timeout};

use crate::support::System;

/// A pause that is long enough for a node to poll the database for new messages, which it does
/// every second (a *sweep*).
const SWEEP: Duration = Duration::from_millis(1200);

const PATIENCE: Duration = Duration::from_secs(60);

struct Scene<'a> {
    system: &'a System,
    db: &'a Db,
    topics: Vec<String>,
}

impl<'a> Scene<'a> {
    /// Creates one topic for each entry of `is_ahead`. Sequence numbers normally follow the clock,
    /// but if the entry is true, the topic starts at a number far in the future. Its numbers then
    /// count up by one, so they often equal those of another topic that is ahead.
    async fn new(system: &'a System, db: &'a Db, name: &str, is_ahead: &[bool]) -> Self {
        let mut topics = Vec::new();
        for (number, &is_ahead) in is_ahead.iter().enumerate() {
            let topic = format!("{name}-{number}");
            system.add_user(&topic).await;
            if is_ahead {
                let jump = "update users set last_seq = 9000000000000 where name = :topic";
                db.execute(sql!(jump, topic)).await.unwrap();
            }
            topics.push(topic);
        }
        Self { system, db, topics }
    }

    /// Sends an event, and retries after errors, because the request can time out while this test
    /// holds a transaction open.
    async fn send(&self, topic: &str, text: &str) {
        let event = json!({ "type": "note", "user": topic, "data": { "text": text } });
        eventually("the event is accepted", async || {
            let request = self.system.request("POST /events").json(&event);
            status(request.header("idempotency-key", format!("{topic} {text}"))).await == 202
        })
        .await;
    }

    /// Inserts a message directly into the database, so that no node is notified, as if a node had
    /// crashed right after its commit. The message's timestamp is `age` in the past. The caller
    /// must commit the transaction.
    async fn store(&self, topic: &str, text: &str, age: Duration) -> Tx {
        let mut tx = self.db.begin().await.unwrap();
        let advance = sql!(
            "update users set last_seq = greatest(last_seq + 1, closed_seq + 1, now_ms())
             where name = :topic",
            topic
        );
        let insert = sql!(
            "insert into deliveries(id, channel, recipient, type, priority, title, text, tags,
                 at, state, seq)
             select :id, 'app', name, 'note', 3, '', :text, '', now_ms() - :age, 'sent', last_seq
             from users where name = :topic",
            id = format!("{:032x}-app", fastrand::u128(..)),
            text,
            age,
            topic
        );
        tx.execute(advance).await.unwrap();
        tx.execute(insert).await.unwrap();
        tx
    }

    /// Deletes the last `count` messages of a topic, as a failover that loses commits does.
    async fn lose(&self, topic: &str, count: usize) {
        let mut tx = self.db.begin().await.unwrap();
        let delete = sql!(
            "delete from deliveries where id in (
                 select id from deliveries where recipient = :topic and seq > 0
                 order by seq desc limit :count
             )",
            topic,
            count
        );
        let rewind = sql!(
            "update users set closed_seq = 0,
                 last_seq = (select max(seq) from deliveries where recipient = :topic)
             where name = :topic",
            topic
        );
        tx.execute(delete).await.unwrap();
        tx.execute(rewind).await.unwrap();
        tx.commit().await.unwrap();
    }

    async fn open(&self, since: &str) -> Stream {
        let line = format!("GET /{}/json?since={since}", self.topics.join(","));
        let response = self.system.request(&line).send().await.unwrap();
        Stream { response: response.error_for_status().unwrap(), buffer: String::new() }
    }
}

struct Stream {
    response: Response,
    buffer: String,
}

impl Stream {
    /// Returns the id and the text of the next message.
    async fn next(&mut self, scene: &Scene<'_>) -> (String, String) {
        let read = async {
            loop {
                let Some((line, _)) = self.buffer.split_once('\n') else {
                    let chunk = self.response.chunk().await.unwrap().unwrap();
                    self.buffer += str::from_utf8(&chunk).unwrap();
                    continue;
                };
                let event: Value = line.parse().unwrap();
                self.buffer.drain(..=line.len());

                if let (Some(id), Some(text)) = (event["id"].as_str(), event["message"].as_str()) {
                    return (id.to_owned(), text.to_owned());
                }
            }
        };
        let message = timeout(PATIENCE, read).await;
        message.unwrap_or_else(|_| panic!("{:?} has missed a message", scene.topics))
    }
}

async fn start() -> (System, Db, Rng) {
    let seed = testing::seed();
    println!("seed {seed}");

    let system = System::start("", &[]).await;
    system.ok("PUT /templates/note", json!({ "app": { "text": "{{ text }}" } })).await;
    let db = system.db().await.with_timeout(PATIENCE);
    (system, db, Rng::with_seed(seed))
}

#[tokio::test]
async fn a_poll_gets_503_if_the_messages_cannot_be_read_from_the_database() {
    let (system, db, _) = start().await;
    let scene = Scene::new(&system, &db, "broken", &[false, false]).await;
    db.execute(sql!("alter table deliveries rename to unreadable")).await.unwrap();

    for topics in [scene.topics[0].clone(), scene.topics.join(",")] {
        for format in ["json", "sse", "raw"] {
            for since in ["all", "1m", "latest"] {
                let line = format!("GET /{topics}/{format}?poll=1&since={since}");
                assert_eq!(status(system.request(&line)).await, 503, "{line}");
            }
        }
    }
}

#[tokio::test]
async fn a_reader_that_reconnects_gets_each_message_once_and_in_order() {
    let (system, db, mut random) = start().await;
    let count = if is_long() { 400 } else { 40 };

    let mut scenes = Vec::new();
    for is_ahead in [&[false][..], &[false, false], &[true, true, true], &[false, true, false]] {
        let scene = Scene::new(&system, &db, &format!("scene{}", scenes.len()), is_ahead).await;
        scenes.push((scene, random.fork()));
    }

    join_all(scenes.into_iter().map(async |(scene, mut random)| {
        // Write half of the messages first, so that the reader starts with a backlog. Three writers
        // add the rest while the reader keeps reconnecting.
        write(&scene, 0..count / 2, random.fork()).await;
        let writers = (0..3)
            .map(|writer| write(&scene, (count / 2 + writer..count).step_by(3), random.fork()));
        let writers = join_all(writers);
        let (_, read) = tokio::join!(writers, read_in_pieces(&scene, count, random));

        let mut stream = scene.open("all").await;
        for message in read {
            assert_eq!(message, stream.next(&scene).await, "{:?}", scene.topics);
        }
    }))
    .await;
}

async fn write(scene: &Scene<'_>, numbers: impl Iterator<Item = usize>, mut random: Rng) {
    for text in numbers.map(|number| number.to_string()) {
        // Give the first topic the most messages, so that it fills a page of results before the
        // other topics do.
        let topic =
            &scene.topics[if random.bool() { 0 } else { random.usize(..scene.topics.len()) }];
        if random.bool() {
            scene.send(topic, &text).await;
            continue;
        }

        // Give some messages a timestamp from an hour ago, like a digest that has been collecting
        // messages for that long. With PostgreSQL, also delay the commit, so that later messages
        // are committed first.
        let age = Duration::from_hours(random.u64(..2));
        let tx = scene.store(topic, &text, age).await;
        if scene.system.data.postgres().is_some() {
            sleep(Duration::from_millis(random.u64(..100))).await;
        }
        tx.commit().await.unwrap();
    }
}

async fn read_in_pieces(scene: &Scene<'_>, count: usize, mut random: Rng) -> Vec<(String, String)> {
    let mut read = Vec::<(String, String)>::new();
    while read.len() < count {
        let mut stream = scene.open(read.last().map_or("all", |(id, _)| id)).await;
        for _ in 0..random.usize(1..5).min(count - read.len()) {
            read.push(stream.next(scene).await);
        }
    }
    read
}

/// Each scenario loses one or two messages, and then adds fewer, as many, or more new ones. Some
/// new messages are stored without a hint, which is the signal that wakes up the open streams.
#[tokio::test]
async fn an_open_stream_misses_no_new_message_after_lost_commits_and_lost_wake_ups() {
    let (system, db, mut random) = start().await;

    let mut scenes = Vec::new();
    for (lost, added) in [(1, 1), (2, 1), (2, 2), (1, 2)] {
        // `unannounced` is the index of the new message, if any, that is stored without notifying
        // the nodes. The stream gets that message only when a node polls the database. It is
        // usually the last message, so that the wait for the poll does not delay the other new
        // messages.
        for unannounced in [added - 1, random.usize(..=added)] {
            let is_ahead = scenes.len() % 2 == 0 || random.bool();
            let is_ahead = vec![is_ahead; random.usize(1..=2)];
            let scene =
                Scene::new(&system, &db, &format!("scene{}", scenes.len()), &is_ahead).await;
            scenes.push((scene, lost, added, unannounced));
        }
    }

    join_all(scenes.iter().map(async |(scene, lost, added, unannounced)| {
        let topic = &scene.topics[0];
        let mut stream = scene.open("none").await;
        for text in ["kept", "first", "second"] {
            scene.send(topic, text).await;
            assert_eq!(stream.next(scene).await.1, text);
        }

        sleep(SWEEP).await;
        scene.lose(topic, *lost).await;

        for number in 0..*added {
            let text = format!("new {number}");
            if number == *unannounced {
                scene.store(topic, &text, Duration::ZERO).await.commit().await.unwrap();
            } else {
                scene.send(topic, &text).await;
            }
            assert_eq!(stream.next(scene).await.1, text, "{:?}", scene.topics);
        }
    }))
    .await;
}
