use std::sync::Arc;

use common::channel::{Channel, Message};
use parking_lot::Mutex;
use testing::until;
use tokio::net::{TcpSocket, TcpStream};

#[tokio::test]
async fn every_node_receives_each_message() {
    let url = std::env::var("TEST_REDIS").ok();
    let received = [(); 2].map(|()| Arc::new(Mutex::new(Vec::new())));
    let channel = Channel::open(url.as_deref(), "test:channel").unwrap();
    for node in received.clone() {
        let channel = channel.clone();
        tokio::spawn(async move { channel.listen(|message| node.lock().push(message)).await });
    }
    until("both listen", async || received.iter().all(|node| !node.lock().is_empty())).await;
    channel.send("hello").await.unwrap();
    until("both receive", async || received.iter().all(|node| node.lock().len() == 2)).await;
    for node in &received {
        assert_eq!(*node.lock(), [Message::Missed, Message::Text("hello".to_owned())]);
    }
}

#[tokio::test]
async fn a_node_starts_without_redis_and_connects_later() {
    // The port refuses connections until the socket listens.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("redis://{}", socket.local_addr().unwrap());
    let channel = Channel::open(Some(&url), "test:later").unwrap();
    let received = Arc::new(Mutex::new(Vec::new()));
    let (listener, node) = (channel.clone(), Arc::clone(&received));
    tokio::spawn(async move { listener.listen(|message| node.lock().push(message)).await });
    tokio::task::yield_now().await;
    channel.send("alone").await.unwrap_err();
    until("the node hears itself", async || received.lock().len() == 1).await;

    let Ok(redis) = std::env::var("TEST_REDIS") else {
        return println!("the second half needs TEST_REDIS");
    };
    let redis = url::Url::parse(&redis).unwrap().socket_addrs(|| Some(6379)).unwrap();
    let proxy = socket.listen(8).unwrap();
    tokio::spawn(async move {
        while let Ok((mut node, _)) = proxy.accept().await {
            let mut redis = TcpStream::connect(&redis[..]).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut node, &mut redis).await });
        }
    });
    until("the node connects", async || received.lock().len() == 2).await;
    channel.send("together").await.unwrap();
    until("the text arrives", async || received.lock().len() == 3).await;
    let text = |text: &str| Message::Text(text.to_owned());
    assert_eq!(*received.lock(), [text("alone"), Message::Missed, text("together")]);
}
