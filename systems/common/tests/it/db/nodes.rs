//! Tests that a node without Redis has exclusive use of the database, but only while it is alive.

use testing::{Data, eventually};

use super::proxy::Proxy;
use super::{SCHEMA, insert, open, postgres};

#[tokio::test]
async fn two_nodes_can_share_a_database_only_if_both_have_redis() {
    let scene = async |first_has_redis: bool, second_has_redis: bool| {
        let data = Data::new();
        let first = open(&data).await;
        let second = open(&data).await;
        first.join_nodes(first_has_redis).await.unwrap();

        let joined = second.join_nodes(second_has_redis).await;
        assert_eq!(joined.is_ok(), first_has_redis && second_has_redis);

        if let Err(error) = joined {
            assert!(error.to_string().contains("--redis"), "{error}");
            drop(first);
            second.join_nodes(second_has_redis).await.unwrap();
        }
    };

    tokio::join!(scene(false, false), scene(false, true), scene(true, false), scene(true, true));
}

#[tokio::test]
async fn a_node_cut_off_from_the_database_can_be_replaced_and_rejects_writes_on_its_return() {
    let Some(data) = postgres() else { return };
    let proxy = Proxy::start(&data).await;
    let silent = common::Db::open(&proxy.url, &[SCHEMA]).await.unwrap();
    silent.join_nodes(false).await.unwrap();

    proxy.freeze();
    let successor = open(&data).await;
    successor.join_nodes(false).await.unwrap();

    proxy.thaw();
    eventually("the old node refuses writes", async || {
        silent
            .execute(insert(1))
            .await
            .is_err_and(|error| error.to_string().contains("another node"))
    })
    .await;

    drop(successor);
    eventually("it writes again when it is alone", async || {
        silent.execute(insert(2)).await.is_ok()
    })
    .await;
}
