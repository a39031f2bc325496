//! People share the workers.

use futures_util::future::join_all;
use testing::{installed, status};

use crate::support::{NO_WORKER, Person, get, new_data, start};
use crate::tools::{Tools, tiny_clip};

#[tokio::test]
async fn a_video_does_not_wait_behind_the_backlog_of_another_person() {
    let (Some(file), data) = (tiny_clip(), new_data()) else { return };
    let node = start(&data, &NO_WORKER);
    let (ada, bob) = (Person::new(&node, "ada").await, Person::new(&node, "bob").await);
    ada.upload("Broken", b"Dear Bob").await;
    let last = ada.upload("Backlog", &file).await;
    bob.upload("Other", &file).await;

    let _worker = start(&data, &[]);
    ada.until(&last, "ready").await;
    let newest = get(&node, "/videos").await;
    assert_eq!([0, 1].map(|at| &newest[at]["title"]), ["Backlog", "Other"]);
}

#[tokio::test]
async fn a_person_keeps_only_one_worker_of_all_nodes_busy() {
    let (Some(tools), data) = (Tools::with_endless_ffmpeg(), new_data()) else { return };
    let (nodes, file) = ([(); 2].map(|()| tools.start(&data, &[])), tiny_clip().unwrap());
    let ada = Person::new(&nodes[0], "ada").await;
    let first = ada.upload("Endless", &file).await;
    let second = ada.at(&nodes[1]).upload("Endless", &file).await;
    ada.until(&first, "working").await;

    // Only a free worker can find out that this file is not a video.
    let bob = Person::new(&nodes[0], "bob").await;
    bob.until(&bob.upload("Letter", b"Dear Ada").await, "failed").await;
    assert_eq!(ada.video(&second).await["state"], "waiting");
    assert_eq!(status(ada.request(&format!("DELETE /videos/{first}"))).await, 204);
    ada.until(&second, "working").await;
}

#[tokio::test]
async fn no_video_misses_its_turn_while_two_nodes_add_and_delete_others() {
    if !installed("ffmpeg") {
        return;
    }
    let data = new_data();
    let nodes = [(); 2].map(|()| start(&data, &["--workers", "0", "--limit", "unlimited"]));
    let ada = Person::new(&nodes[0], "ada").await;
    let uploads = nodes.iter().map(async |node| {
        let ada = ada.at(node);
        for _ in 0..10 {
            let id = ada.upload("Deleted", b"a").await;
            assert_eq!(status(ada.request(&format!("DELETE /videos/{id}"))).await, 204);
        }
        ada.upload("Kept", b"a").await
    });
    let kept = join_all(uploads).await;
    let _worker = start(&data, &[]);
    for id in kept {
        ada.until(&id, "failed").await;
    }
}
