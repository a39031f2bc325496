//! A fake webhook provider on the loopback interface. It can fail in several ways, for all users or
//! for just one.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use testing::eventually;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use crate::support::SECRET;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Behavior {
    #[default]
    Works,
    Status(u16),
    /// Responds with this status, and with a `Retry-After` of this many seconds.
    RetryAfter(u16, u32),
    FailsSixOfTen,
    /// Accepts the message, and responds 300 ms later.
    Slow,
    /// Does not respond. Closes the connection when the behavior changes.
    Hangs,
    /// Closes the connection without accepting the message.
    Resets,
    /// Accepts the message, and closes the connection without a response.
    LosesAnswer,
}

#[derive(Default)]
pub(crate) struct Log {
    pub(crate) behavior: Behavior,
    /// The users who get a different behavior than `behavior`.
    pub(crate) exceptions: HashMap<String, Behavior>,
    pub(crate) calls: Vec<Instant>,
    /// The messages that the provider accepted, with duplicates.
    pub(crate) messages: Vec<Value>,
    pub(crate) ids: HashSet<String>,
}

impl Log {
    fn behavior_for(&self, user: &str) -> Behavior {
        *self.exceptions.get(user).unwrap_or(&self.behavior)
    }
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

    pub(crate) fn name(&self, channel: &str) -> String {
        format!("{channel}-{}", self.port)
    }

    /// Returns the section of a providers file that points to this receiver.
    pub(crate) fn provider(&self, channel: &str, options: &str) -> String {
        let name = self.name(channel);
        let port = self.port;
        // Default to a very long timeout, so that a busy test machine is not mistaken for a
        // provider that hangs.
        let timeout = if options.contains("timeout") { "" } else { "timeout = '10m'" };
        format!(
            "[[provider]]\nname = '{name}'\nchannel = '{channel}'\n\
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

    pub(crate) async fn wait_for_calls(&self, count: usize) {
        eventually("the calls arrive", async || self.log().calls.len() >= count).await;
    }

    async fn serve(self, mut stream: BufReader<TcpStream>) -> Option<()> {
        loop {
            let (id, message) = read_request(&mut stream).await?;
            let user = message["person"].as_str().unwrap().to_owned();

            let head = match self.take(&user, id, message) {
                Behavior::Hangs => {
                    while self.log().behavior_for(&user) == Behavior::Hangs {
                        sleep(Duration::from_millis(200)).await;
                    }
                    return None;
                }
                Behavior::Resets | Behavior::LosesAnswer => return None,
                Behavior::Status(status) => format!("{status} X"),
                Behavior::RetryAfter(status, seconds) => {
                    format!("{status} X\r\nretry-after: {seconds}")
                }
                Behavior::Slow => {
                    sleep(Duration::from_millis(300)).await;
                    "200 X".to_owned()
                }
                Behavior::Works | Behavior::FailsSixOfTen => "200 X".to_owned(),
            };
            let response = format!("HTTP/1.1 {head}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(response.as_bytes()).await.ok()?;
        }
    }

    /// Logs a call, and returns how to respond to it.
    fn take(&self, user: &str, id: String, message: Value) -> Behavior {
        let mut log = self.log();
        let behavior = match log.behavior_for(user) {
            Behavior::FailsSixOfTen if log.calls.len() % 5 < 3 => Behavior::Status(500),
            Behavior::FailsSixOfTen => Behavior::Works,
            other => other,
        };

        log.calls.push(Instant::now());
        if matches!(behavior, Behavior::Works | Behavior::Slow | Behavior::LosesAnswer) {
            log.ids.insert(id);
            log.messages.push(message);
        }
        behavior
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
