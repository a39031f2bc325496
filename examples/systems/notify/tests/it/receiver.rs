//! A provider on loopback that can fail in several ways.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use testing::eventually;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::system::SECRET;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Behavior {
    #[default]
    Works,
    Status(u16),
    FailsSixOfTen,
    Hangs,
    /// Takes the message, and closes the connection without an answer.
    LosesConnection,
}

#[derive(Default)]
pub(crate) struct Log {
    pub(crate) behavior: Behavior,
    pub(crate) calls: Vec<Instant>,
    /// The messages that the provider took, with repeats.
    pub(crate) messages: Vec<Value>,
    pub(crate) ids: HashSet<String>,
}

#[derive(Clone)]
pub(crate) struct Receiver {
    port: u16,
    log: Arc<Mutex<Log>>,
}

impl Receiver {
    pub(crate) async fn start(behavior: Behavior) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let log = Arc::new(Mutex::new(Log { behavior, ..Log::default() }));
        let receiver = Self { port: listener.local_addr().unwrap().port(), log };
        let server = receiver.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(server.clone().serve(BufReader::new(stream)));
            }
        });
        receiver
    }

    /// Returns the part of a file of providers that names this receiver.
    pub(crate) fn provider(&self, channel: &str, options: &str) -> String {
        let port = self.port;
        // A busy test machine must not look like a provider that hangs.
        let timeout = if options.contains("timeout") { "" } else { "timeout = '10m'" };
        format!(
            "[[provider]]\nname = '{channel}-{port}'\nchannel = '{channel}'\n\
             url = 'http://127.0.0.1:{port}'\nsecret = '{SECRET}'\n{timeout}\n{options}\n"
        )
    }

    pub(crate) fn for_all_channels(&self) -> String {
        ["push", "sms", "mail"].map(|channel| self.provider(channel, "")).concat()
    }

    pub(crate) fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock()
    }

    pub(crate) fn texts(&self, channel: &str) -> Vec<String> {
        let log = self.log();
        let messages = log.messages.iter().filter(|message| message["channel"] == channel);
        messages.map(|message| message["text"].as_str().unwrap().to_owned()).collect()
    }

    pub(crate) async fn wait_for(&self, count: usize) {
        eventually("the messages arrive", async || self.log().ids.len() >= count).await;
    }

    async fn serve(self, mut stream: BufReader<TcpStream>) -> Option<()> {
        loop {
            let (id, message) = read_request(&mut stream).await?;
            match self.take(id, message) {
                (Behavior::Hangs, _) => return stream.read_u8().await.ok().map(drop),
                (Behavior::LosesConnection, _) => return None,
                (_, status) => {
                    let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
                    stream.write_all(response.as_bytes()).await.ok()?;
                }
            }
        }
    }

    fn take(&self, id: String, message: Value) -> (Behavior, u16) {
        let mut log = self.log();
        let status = match log.behavior {
            Behavior::Status(status) => status,
            Behavior::FailsSixOfTen if log.calls.len() % 5 < 3 => 500,
            Behavior::Hangs => 0,
            _ => 200,
        };
        log.calls.push(Instant::now());
        if status == 200 {
            log.ids.insert(id);
            log.messages.push(message);
        }
        (log.behavior, status)
    }
}

async fn read_request(stream: &mut BufReader<TcpStream>) -> Option<(String, Value)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        stream.read_line(&mut head).await.ok().filter(|&length| length > 0)?;
    }
    let header = |name| head.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    let mut body = vec![0; header("content-length: ").parse().unwrap()];
    stream.read_exact(&mut body).await.ok()?;
    Some((header("webhook-id: ").to_owned(), serde_json::from_slice(&body).unwrap()))
}
