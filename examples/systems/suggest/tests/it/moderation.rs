use common::{Schema, Store};
use testing::{Data, until};

use crate::{command, files_contain, people_search, searches, start, suggest};

#[tokio::test]
async fn a_block_hides_all_spellings_and_keeps_no_text() {
    let data = Data::new();
    let node = start(&data, &["--min-people", "1"]);
    people_search(&node, 0..1, "quokka jane doe").await;
    for text in ["Jane Doe", "cat", "天气", "🦀"] {
        assert_eq!(command(&node, "/block", text).await, 200);
    }
    let hidden = ["JANE DOE?", "jané-doe", "janedoe x", "j a n e.doe", "cat food", "北京天气预报"];
    for text in hidden.into_iter().chain(["category"]) {
        people_search(&node, 0..1, &format!("quokka {text}")).await;
    }
    people_search(&node, 0..1, "🦀").await;
    assert_eq!(suggest(&node, "quokka").await, ["quokka category"]);
    assert!(suggest(&node, "🦀").await.is_empty());
    assert!(!files_contain(&data, "jane"));
    assert_eq!(command(&node, "/block", " ").await, 400);
}

#[tokio::test]
async fn an_erased_phrase_leaves_all_nodes_and_files() {
    let data = Data::new();
    let nodes = [(); 2].map(|()| start(&data, &[]));
    people_search(&nodes[0], 0..5, "quokka secret").await;
    people_search(&nodes[0], 0..5, "quokka secret?").await;
    people_search(&nodes[0], 0..2, "quokka-secret").await;
    until("the other node learns", async || suggest(&nodes[1], "quokka").await.len() == 2).await;
    assert_eq!(command(&nodes[0], "/erase", "Quokka Secret").await, 200);
    // The other node may still have the phrase in memory. This search must not publish it again.
    people_search(&nodes[1], 9..10, "quokka secret").await;
    assert!(suggest(&nodes[0], "quokka").await.is_empty());
    until("the other node forgets", async || suggest(&nodes[1], "quokka").await.is_empty()).await;
    assert_eq!(searches(&data).await, 1);
    assert!(!files_contain(&data, "quokka"));
}

#[tokio::test]
async fn an_erased_person_no_longer_counts() {
    let data = Data::new();
    let node = start(&data, &[]);
    for (people, phrase) in [(1, "quokka secret"), (5, "quokka news"), (6, "quokka photos")] {
        people_search(&node, 0..people, phrase).await;
    }
    assert_eq!(command(&node, "/erase?person", "cookie0").await, 200);
    assert_eq!(searches(&data).await, 9);
    assert_eq!(suggest(&node, "quokka").await, ["quokka photos"]);
    assert_eq!(command(&node, "/erase?person", "10.0.0.1").await, 200);
    assert_eq!(searches(&data).await, 7);
    assert!(suggest(&node, "quokka").await.is_empty());
}

#[tokio::test]
async fn the_phrases_and_blocks_of_the_first_version_are_migrated() {
    const ROWS: &str = "insert into blocked values ('symphony');
        insert into searches values (1, 1, 1, false), (1, 2, 1, false), (2, 1, 1, false);
        insert into phrases values (1, 'quokka'), (2, 'quokka 555 0100')";
    let data = Data::new();
    let first = Schema::new("first", &[include_str!("../../src/schema/1.sql"), ROWS]);
    let _store = Store::open(&data.store("suggest"), &[first]).await.unwrap();
    let node = start(&data, &[]);
    assert_eq!(suggest(&node, "quokka").await, ["quokka"]);
    assert!(!suggest(&node, "symp").await.contains(&"symphony".to_owned()));
    assert!(!files_contain(&data, "symphony"));
    assert_eq!(command(&node, "/erase", "Quokka?").await, 200);
    assert!(suggest(&node, "quokka").await.is_empty());
}

#[tokio::test]
async fn texts_that_the_first_version_has_deleted_leave_the_file() {
    const ROWS: &str = "pragma secure_delete = off;
        insert into searches values (1, 1, 1, false);
        insert into phrases values (1, 'quokka'), (2, 'a secret');
        delete from phrases where phrase = 2";
    let data = Data::local();
    let first = Schema::new("first", &[include_str!("../../src/schema/1.sql"), ROWS]);
    let _store = Store::open(&data.store("suggest"), &[first]).await.unwrap();
    let _node = start(&data, &[]);
    assert!(files_contain(&data, "quokka") && !files_contain(&data, "secret"));
}
