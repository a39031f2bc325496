//! PostgreSQL fails over to a standby that is missing the last commits, while the object store
//! keeps its current state. One test follows the documented recovery procedure, and each of the
//! others omits a step of it.

use std::{fs, slice};

use common::objects::MARK;
use serde_json::Value;
use testing::{Data, Postgres, Program, answer, documented_failover_step, eventually};

use crate::support::{Device, bytes, each, large, object_names, start};

/// What happens to the file that the test user, Ada, uploads after the failover.
#[derive(Debug, PartialEq)]
struct Outcome {
    is_readable: bool,
    /// Whether Ada's other device learns about the file, either from `GET /changes` or by being
    /// told to list all files again.
    is_synced: bool,
}

/// Makes two changes that the standby misses: an abandoned upload is deleted, and a file is saved.
/// Returns the `GET /changes` cursor of a device that has seen the saved file.
async fn outrun_standby(server: &Postgres, data: &Data, node: &Program) -> String {
    let ada = Device::of(slice::from_ref(node), "ada").await;
    bytes(ada.chunk(large("report"))).await;
    server.cut_off_standby();

    ada.ok("DELETE /uploads").await;
    eventually("the chunk is deleted", async || object_names(data).await.is_empty()).await;

    ada.put("/lost", "lost").await;
    ada.cursor().await
}

/// Uploads a file with the same content as the upload that `outrun_standby` has deleted. Reports
/// whether the file can be read, and whether it reaches other devices.
async fn upload_again(node: &Program, cursor: &str) -> Outcome {
    let ada = Device::of(slice::from_ref(node), "ada").await;
    ada.put("/report", large("report")).await;

    let download = ada.request("GET /dav/report").send().await.unwrap();
    let is_readable = download.text().await.unwrap() == large("report");

    // Make one more change, so that the long poll below returns even if the device has missed the
    // upload.
    ada.put("/later", "later").await;
    let (status, body) = answer(ada.request(&format!("GET /changes?since={cursor}"))).await;
    let is_synced = status == 410 || each(&body["changes"], "path").contains(&"/report");

    Outcome { is_readable, is_synced }
}

fn start_with_documented_option(data: &Data) -> Program {
    start(data, &[&documented_failover_step("files")])
}

/// Starts a node that makes its database the owner of the object store. `--take-over-objects` needs
/// the id from the file in which the store records its current owner. An operator would copy that
/// id from the log.
fn take_over_objects(data: &Data) -> Program {
    let mark = fs::read(data.directory().join("files-objects").join(MARK)).unwrap();
    let mark: Value = serde_json::from_slice(&mark).unwrap();
    start(data, &["--take-over-objects", mark["id"].as_str().unwrap()])
}

async fn may_delete_objects(device: &Device) -> bool {
    device.ok("GET /metrics").await.contains(r#"objects_owned{system="files"} 1"#)
}

#[tokio::test]
async fn after_a_failover_with_a_new_epoch_uploads_are_readable_and_reach_other_devices() {
    let Some(server) = Postgres::start() else { return };
    let data = server.data();
    let mut node = start(&data, &[]);
    let cursor = outrun_standby(&server, &data, &node).await;

    node.kill();
    server.fail_over();
    let node = start_with_documented_option(&data);

    assert_eq!(upload_again(&node, &cursor).await, Outcome { is_readable: true, is_synced: true });

    // The failover procedure gives the database a new epoch, so it looks like a copy of the
    // database that owns the object store. It may not delete objects until a node runs with
    // `--take-over-objects`.
    let ada = Device::of(slice::from_ref(&node), "ada").await;
    assert!(!may_delete_objects(&ada).await);

    let _owner = take_over_objects(&data);
    eventually("the database owns the objects", async || may_delete_objects(&ada).await).await;
    assert!(ada.get("/report").await == large("report").as_bytes());
}

#[tokio::test]
async fn after_a_failover_without_a_new_epoch_an_upload_is_unreadable_and_not_synced() {
    let Some(server) = Postgres::start() else { return };
    let data = server.data();
    let mut node = start(&data, &[]);
    let cursor = outrun_standby(&server, &data, &node).await;

    node.kill();
    server.fail_over();
    node.restart();

    let outcome = upload_again(&node, &cursor).await;
    assert_eq!(outcome, Outcome { is_readable: false, is_synced: false });
}

#[tokio::test]
async fn a_node_not_restarted_after_a_database_failover_loses_an_upload_despite_a_new_epoch() {
    let Some(server) = Postgres::start() else { return };
    let data = server.data();
    let node = start(&data, &[]);
    let cursor = outrun_standby(&server, &data, &node).await;

    server.fail_over();
    server.until_node_reconnects().await;
    let _renewed = start_with_documented_option(&data);

    let outcome = upload_again(&node, &cursor).await;
    assert_eq!(outcome, Outcome { is_readable: false, is_synced: false });
}
