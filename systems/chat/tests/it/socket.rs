//! A minimal WebSocket client for tests. It neither sorts messages nor drops duplicates, so it
//! cannot hide a server bug, and it only reads when a test asks it to.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use testing::Program;
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Error, Message};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async_with_config};

use crate::support::User;

/// The code of a close frame, or the status of a rejected upgrade.
pub(crate) type Closed = u16;
const LOST: Closed = 1006;
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Socket {
    pub(crate) stream: WebSocketStream<MaybeTlsStream<TcpStream>>,
    pub(crate) pushes: VecDeque<Value>,
    replies: VecDeque<Value>,
    pub(crate) answers_pings: bool,
}

impl Socket {
    pub(crate) async fn open(url: &str, headers: &[(&str, &str)]) -> Result<Self, Closed> {
        let url = format!("{}/connection/websocket", url.replacen("http", "ws", 1));
        let request = ClientRequestBuilder::new(url.parse().unwrap());
        let request = headers
            .iter()
            .fold(request, |request, &(name, value)| request.with_header(name, value));
        let config = WebSocketConfig::default().read_buffer_size(4096);
        match connect_async_with_config(request, Some(config), true).await {
            Ok((stream, _)) => Ok(Self {
                stream,
                pushes: VecDeque::new(),
                replies: VecDeque::new(),
                answers_pings: true,
            }),
            Err(Error::Http(response)) => Err(response.status().as_u16()),
            Err(_) => Err(LOST),
        }
    }

    pub(crate) async fn connect(url: &str, user: &User) -> Result<Self, Closed> {
        let mut socket = Self::open(url, &[]).await?;
        socket.try_call("connect", json!({ "token": user.token })).await?;
        Ok(socket)
    }

    pub(crate) async fn of(node: &Program, user: &User) -> Self {
        Self::connect(&node.url(""), user).await.unwrap()
    }

    pub(crate) async fn subscribed(node: &Program, user: &User, id: &str) -> Self {
        let mut socket = Self::of(node, user).await;
        assert_eq!(socket.call("subscribe", id, json!({})).await["recoverable"], true);
        socket
    }

    /// Sends a command, and returns its result. If the command fails, returns the server's error
    /// object, which has `code` and `message`.
    pub(crate) async fn try_call(
        &mut self,
        method: &str,
        parameters: Value,
    ) -> Result<Value, Closed> {
        self.send(json!({ "id": 1, method: parameters }).to_string()).await;
        let reply = self.reply().await?;
        Ok(reply.get("error").unwrap_or(&reply[method]).clone())
    }

    pub(crate) async fn reply(&mut self) -> Result<Value, Closed> {
        loop {
            if let Some(reply) = self.replies.pop_front() {
                return Ok(reply);
            }
            self.read().await?;
        }
    }

    /// Like `try_call`, but sets the `channel` parameter to the conversation `id` unless it is
    /// given, and panics if the socket closes.
    pub(crate) async fn call(&mut self, method: &str, id: &str, mut parameters: Value) -> Value {
        if parameters.get("channel").is_none() {
            parameters["channel"] = format!("chat:{id}").into();
        }
        self.try_call(method, parameters).await.unwrap()
    }

    pub(crate) async fn say(&mut self, id: &str, text: &str) -> Value {
        self.try_call("publish", message(id, text)).await.unwrap()
    }

    pub(crate) async fn mark_read(&mut self, id: &str, offset: i64) -> Value {
        let data = json!({ "channel": format!("chat:{id}"), "offset": offset });
        self.try_call("rpc", json!({ "method": "read", "data": data })).await.unwrap()
    }

    pub(crate) async fn push(&mut self) -> Value {
        let wait = async {
            while self.pushes.is_empty() {
                self.read().await.unwrap();
            }
        };
        tokio::time::timeout(TIMEOUT, wait).await.expect("the server pushes something");
        self.pushes.pop_front().unwrap()
    }

    pub(crate) async fn text(&mut self) -> Value {
        self.push().await["pub"]["data"]["text"].take()
    }

    /// Reads until the socket closes, and returns the close code.
    pub(crate) async fn run(&mut self) -> Closed {
        loop {
            if let Err(code) = self.read().await {
                return code;
            }
        }
    }

    pub(crate) async fn closed(&mut self) -> Closed {
        tokio::time::timeout(TIMEOUT, self.run()).await.expect("the server closes the socket")
    }

    /// Sends a frame. A failure is ignored here, because the next read reports it.
    pub(crate) async fn send(&mut self, frame: impl Into<Message>) {
        let _ = self.stream.send(frame.into()).await;
    }

    /// Reads one frame.
    pub(crate) async fn read(&mut self) -> Result<(), Closed> {
        let frame = match self.stream.next().await {
            Some(Ok(Message::Text(frame))) => frame,
            Some(Ok(Message::Close(Some(close)))) => return Err(close.code.into()),
            Some(Ok(_)) => return Ok(()),
            _ => return Err(LOST),
        };
        for mut line in frame.lines().map(|line| line.parse::<Value>().unwrap()) {
            if let Some(push) = line.get_mut("push") {
                self.pushes.push_back(push.take());
            } else if line.get("id").is_some() {
                self.replies.push_back(line);
            } else if self.answers_pings {
                self.send("{}").await;
            }
        }
        Ok(())
    }
}

/// Returns the parameters of a `publish` command. The first 30 characters of `text` also serve as
/// the message's `client_id`.
pub(crate) fn message(id: &str, text: &str) -> Value {
    json!({
        "channel": format!("chat:{id}"),
        "data": { "client_id": format!("{text:.30}"), "text": text },
    })
}
