use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use reqwest::Client;
use serde_json::json;
use testing::{Data, status};

use crate::{command, search, start, suggest};

/// Clients search until each search is acknowledged, while the node is killed again and again.
#[tokio::test(flavor = "multi_thread")]
async fn kill_9_loses_no_acknowledged_search() {
    let data = Data::new();
    let mut node = start(&data, &[]);
    let url = node.url("/search");
    let done = AtomicBool::new(false);
    let clients = (0..16).map(async |number| {
        let client = Client::new();
        let mut phrases = Vec::new();
        while !done.load(Ordering::Relaxed) {
            let phrase = format!("quokka {number} {}", phrases.len());
            // Four of the five searches may be older than the next crash.
            for person in 0..5 {
                let request = || search(&client, &url, person, json!({ "q": phrase })).send();
                while !request().await.is_ok_and(|response| response.status() == 204) {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
            phrases.push(phrase);
        }
        phrases
    });
    let kills = async {
        for _ in 0..6 {
            tokio::time::sleep(Duration::from_millis(700)).await;
            node.kill();
            node.restart();
        }
        done.store(true, Ordering::Relaxed);
    };
    let (phrases, ()) = tokio::join!(join_all(clients), kills);
    node.kill();
    node.restart();
    let phrases = phrases.concat();
    println!("{} searches were acknowledged during 7 kills", 5 * phrases.len());
    assert!(phrases.len() > 50, "only {} phrases", phrases.len());
    for phrase in phrases {
        assert!(suggest(&node, &phrase).await.contains(&phrase), "{phrase} is lost");
    }
}

/// Each index contains other phrases than the one before, so an old answer is a wrong answer.
#[tokio::test(flavor = "multi_thread")]
async fn new_indexes_and_blocks_cause_no_failed_and_no_old_answer() {
    let data = Data::new();
    let words = data.folder().join("words");
    let write = |version: usize| {
        let text = format!("quokka version {version}\t9\nquokka secret {version}\t8\n");
        fs::write(words.with_extension("new"), text).unwrap();
        fs::rename(words.with_extension("new"), &words).unwrap();
    };
    write(1);
    let node = start(&data, &["--words", words.to_str().unwrap()]);
    let (built, blocked) = (AtomicUsize::new(1), AtomicUsize::new(0));
    let done = AtomicBool::new(false);
    let clients = (0..8).map(async |_| {
        let client = Client::new();
        let mut answers = 0;
        while !done.load(Ordering::SeqCst) {
            let least = built.load(Ordering::SeqCst);
            let hidden = blocked.load(Ordering::SeqCst);
            let response = client.get(node.url("/suggest?q=quok")).send().await.unwrap();
            assert_eq!(response.status(), 200);
            let (_, phrases): (String, Vec<String>) = response.json().await.unwrap();
            let version = |phrase: &String| phrase.rsplit(' ').next().unwrap().parse().unwrap();
            let versions: Vec<usize> = phrases.iter().map(version).collect();
            assert!(versions[0] >= least, "{phrases:?} after version {least}");
            assert!(versions.iter().all(|version| *version == versions[0]), "{phrases:?}");
            let secret = phrases.iter().find(|phrase| phrase.contains("secret"));
            assert!(secret.is_none_or(|secret| version(secret) > hidden), "{phrases:?}");
            answers += 1;
        }
        answers
    });
    let changes = async {
        for version in 2..42 {
            write(version);
            assert_eq!(command(&node, "/rebuild", "").await, 200);
            built.store(version, Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(50)).await;
            assert_eq!(command(&node, "/block", &format!("quokka secret {version}")).await, 200);
            blocked.store(version, Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        done.store(true, Ordering::SeqCst);
    };
    let (answers, ()) = tokio::join!(join_all(clients), changes);
    println!("{} answers during 40 new indexes and 40 blocks", answers.iter().sum::<usize>());
}

#[tokio::test]
async fn visitors_do_not_notice_a_locked_database() {
    let data = Data::local();
    let node = start(&data, &[]);
    let store = common::Store::open(&data.store("suggest"), &[]).await.unwrap();
    let mut lock = store.db().begin().await.unwrap();
    lock.execute(common::db::sql!("select 1")).await.unwrap();
    let search = Client::new().get(node.url("/search?q=quokka")).header("sec-fetch-site", "none");
    assert_eq!(status(search).await, 200);
    assert_eq!(suggest(&node, "syst").await[0], "system design");
}
