//! Tests with third-party clients, and with the chat system's own web page.

use std::fs;

use gateway::{Config, Gateway};
use testing::{Data, Program, client, is_long, python};
use tokio::task::spawn_blocking;

use crate::socket::Socket;
use crate::support::{CHAT, User, group, new_group, start, users};

/// Runs the scripts for Centrifugo's clients. In each script, a client loses its connection to
/// `url`, and has to recover the messages that are sent through a second node in the meantime.
async fn run_clients(data: &Data, node: &Program, url: &str, with_python: bool) {
    let second = start(data, &[]);
    let members = [User::operator(node).await, users(node, 0..1).await.remove(0)];
    let [ada, bob] = &members;
    let id = group(node, &members).await;
    client("chat.mjs", &[url, &second.url(""), &ada.token, &bob.token, &id]);

    if with_python {
        let id = group(node, &members).await;
        python("chat.py", &["centrifuge"], &[url, &second.url(""), &ada.token, &bob.token, &id]);
    }
}

#[tokio::test]
async fn centrifugo_clients_recover_missed_messages() {
    let data = Data::new();
    let node = start(&data, &[]);
    run_clients(&data, &node, &node.url(""), true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn centrifugo_clients_recover_missed_messages_through_the_gateway() {
    let data = Data::new();
    let node = start(&data, &[]);
    let config = format!(
        "listen = \"127.0.0.1:0\"\nconsole.listen = \"127.0.0.1:0\"\nlimit.rate = \"1000/s\"\n\
         [[upstream]]\nid = \"chat\"\nurl = \"{}\"\n",
        node.url("")
    );
    let gateway = Gateway::start(Config::parse("gateway.toml", &config).unwrap()).await.unwrap();
    let url = format!("http://{}", gateway.address());
    run_clients(&data, &node, &url, is_long()).await;
    if is_long() {
        client("chat-page.mjs", &[&url]);
    } else {
        testing::skip("the browser and the Python client need VOUSSOIR_LONG=1");
    }
}

#[tokio::test]
async fn the_demo_page_recovers_after_all_connections_are_cut() {
    let node = start(&Data::new(), &[]);
    client("chat-page.mjs", &[&node.url("")]);
}

#[tokio::test]
async fn the_web_page_lets_users_list_members_block_others_and_leave_a_group() {
    let node = start(&Data::new(), &[]);
    client("chat-members.mjs", &[&node.url("")]);
}

#[tokio::test]
async fn a_client_with_200_conversations_reconnects_after_each_of_12_disconnects() {
    let node = start(&Data::new().with_client_limits(), &[]);
    let [ada, bob] = users(&node, 0..2).await.try_into().unwrap();
    client("chat-reconnect.mjs", &[&node.url(""), &ada.token, &bob.token]);
}

#[tokio::test]
async fn a_client_reloads_its_history_once_after_a_restore() {
    let data = Data::local();
    let place = Data::local();
    let mut node = start(&data, &[]);
    let backup = place.directory().join("backup");
    let (id, [ada, bob]) = new_group(&node).await;

    assert!(data.back_up(CHAT, &backup));
    let mut socket = Socket::subscribed(&node, &ada, &id).await;

    let arguments = [node.url(""), bob.token, id.clone()];
    let mut script = spawn_blocking(move || {
        client("chat-restore.mjs", &arguments.each_ref().map(String::as_str));
    });
    tokio::select! {
        skipped = &mut script => return skipped.unwrap(),
        _ = async { (socket.text().await, socket.text().await) } => node.kill(),
    }

    fs::remove_dir_all(data.directory()).unwrap();
    fs::rename(backup, data.directory()).unwrap();

    // Send three messages, which reuse the sequence numbers that the client has already seen. The
    // client can then detect the restore only because the epoch has changed.
    let hidden = start(&data, &[]);
    let mut socket = Socket::of(&hidden, &ada).await;
    for text in ["a", "b", "c"] {
        socket.say(&id, text).await;
    }

    node.restart();
    script.await.unwrap();
}

#[tokio::test]
async fn the_web_page_can_open_more_conversations_than_the_channel_limit_of_a_socket() {
    let node = start(&Data::new(), &[]);
    client("chat-many.mjs", &[&node.url(""), &User::operator(&node).await.token]);
}
