//! The attacks, in each of which one client misbehaves in a particular way.

use std::future::pending;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use fastrand::Rng;
use futures_util::future::try_join_all;
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::net::TcpSocket;
use tokio::time::sleep;

use super::background::Background;
use super::client::{Client, Response};
use super::connection::{Connection, Opened, encode, send_http2, write};
use super::deployment::MAX_FILES;
use super::request::{Protocol, Request};

/// The number of connections that an attack uses, except for `Hoard`. It is far higher than a
/// node's number of database connections.
const CONNECTIONS: usize = 200;

/// The number of concurrent streams on each HTTP/2 connection of a flood.
const STREAMS: usize = 4;

/// The number of requests that the `NeverRead` attack sends on one connection (`UNREAD`), and how
/// many of them it sends at a time (`BATCH`).
const UNREAD: usize = 200;
const BATCH: usize = 20;

/// How many bytes at the end of a body the `Trickle` attack sends one at a time, and the pause
/// before each byte.
const TRICKLED: usize = 50;
const TRICKLE_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attack {
    /// Sends requests as fast as the server responds. If a response is an endless stream, keeps
    /// reading it.
    Flood,
    /// Sends a request, and within 100 ms closes the connection or resets the HTTP/2 stream.
    Disconnect,
    /// Sends most of a body, which the server has to buffer, and then the rest one byte at a time
    /// (slow POST).
    Trickle,
    /// Sends requests, and reads no response.
    NeverRead,
    /// Opens as many connections as the server's open file limit, and keeps them alive.
    Hoard,
}

impl fmt::Display for Attack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Flood => "floods",
            Self::Disconnect => "disconnects early",
            Self::Trickle => "trickles its body",
            Self::NeverRead => "never reads",
            Self::Hoard => "hoards connections",
        })
    }
}

/// A running attack. Dropping it stops it.
pub(super) struct Attacker {
    shared: Arc<Shared>,
    connections: usize,
    _thread: Background,
}

struct Shared {
    attack: Attack,
    client: Client,
    request: Request,
    /// How many of the attack's connection tasks have started.
    started: AtomicUsize,
    answers: AtomicUsize,
    /// The first response that broke the suite's rules. Status 500 is a violation, and so is status
    /// 429 or 503 without `Retry-After`.
    violation: Mutex<Option<String>>,
}

impl Attacker {
    pub(super) fn start(attack: Attack, client: Client, request: Request, mut random: Rng) -> Self {
        let connections = if attack == Attack::Hoard { MAX_FILES } else { CONNECTIONS };
        let shared = Arc::new(Shared {
            attack,
            client,
            request,
            started: AtomicUsize::new(0),
            answers: AtomicUsize::new(0),
            violation: Mutex::new(None),
        });

        let for_tasks = Arc::clone(&shared);
        let thread = Background::start(async move {
            for index in 0..connections {
                tokio::spawn(Arc::clone(&for_tasks).run(random.fork()));
                // Connect in groups. Connecting all at once would overflow the listener's backlog,
                // and the probe would then wait a second for a TCP retransmission, however well the
                // system behaves.
                if index % 32 == 31 {
                    sleep(Duration::from_millis(20)).await;
                }
            }
        });
        Self { shared, connections, _thread: thread }
    }

    /// Returns whether the attack has reached its full strength.
    pub(super) fn has_started(&self) -> bool {
        self.shared.started.load(Ordering::Relaxed) == self.connections
    }

    pub(super) fn answers(&self) -> usize {
        self.shared.answers.load(Ordering::Relaxed)
    }

    pub(super) fn violation(&self) -> Option<String> {
        self.shared.violation.lock().unwrap().clone()
    }
}

impl Shared {
    /// Keeps one connection busy, and opens a new one whenever it ends.
    async fn run(self: Arc<Self>, mut random: Rng) {
        self.started.fetch_add(1, Ordering::Relaxed);
        loop {
            _ = self.use_connection(&mut random).await;
            let pause = if self.attack == Attack::Hoard { 1_000..3_000 } else { 50..250 };
            sleep(Duration::from_millis(random.u64(pause))).await;
        }
    }

    async fn use_connection(&self, random: &mut Rng) -> io::Result<()> {
        let socket = TcpSocket::new_v4()?;
        if self.attack == Attack::NeverRead {
            // Shrink the receive buffer. Otherwise, the client's kernel would accept megabytes of
            // responses although the client reads nothing.
            socket.set_recv_buffer_size(1)?;
        }
        // Close with a TCP reset. For `Disconnect`, do that only half of the time, because a server
        // handles a reset differently from an orderly close.
        if self.attack != Attack::Disconnect || random.bool() {
            socket.set_zero_linger()?;
        }

        let stream = self.client.connect_with(socket, &self.request).await?;

        let opened = if (self.attack, self.request.protocol) == (Attack::NeverRead, Protocol::Http2)
        {
            Opened::Ready(Connection::http2(stream, 0).await?)
        } else {
            Connection::open(stream, &self.client.fill(&self.request)).await?
        };

        let connection = match opened {
            Opened::Ready(connection) => connection,
            Opened::Refused(response) => {
                self.record(&response);
                return Ok(());
            }
        };

        match self.attack {
            Attack::Flood => self.flood(connection).await,
            Attack::Hoard => self.repeat(connection, Duration::from_secs(5)).await,
            Attack::Disconnect => self.disconnect(connection, random).await,
            Attack::Trickle => self.trickle(connection).await,
            Attack::NeverRead => self.never_read(connection).await,
        }
    }

    async fn flood(&self, connection: Connection) -> io::Result<()> {
        let Connection::Http2(sender) = &connection else {
            return self.repeat(connection, Duration::ZERO).await;
        };
        let stream = |_| self.repeat(Connection::Http2(sender.clone()), Duration::ZERO);
        try_join_all((0..STREAMS).map(stream)).await.map(drop)
    }

    async fn repeat(&self, mut connection: Connection, pause: Duration) -> io::Result<()> {
        loop {
            let message = self.client.fill(&self.request);
            let response = connection.exchange(&message).await?;
            self.record(&response);

            if let Connection::Serial(reader, _) = &mut connection {
                if message.is_endless && response.status == 200 {
                    return copy(reader, &mut sink()).await.map(drop);
                }
                // If a large request is rejected early, part of its body may not have been sent, so
                // the connection cannot be reused.
                if response.status >= 400 && message.body.iter().any(|part| part.len() > 1 << 15) {
                    return Ok(());
                }
            }
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
    }

    async fn disconnect(&self, connection: Connection, random: &mut Rng) -> io::Result<()> {
        let message = self.client.fill(&self.request);
        match connection {
            Connection::Serial(_reader, mut writer) => {
                write(&mut writer, &encode(&message)).await?;
                sleep(Duration::from_millis(random.u64(0..20))).await;
                Ok(())
            }
            Connection::Http2(sender) => loop {
                let _stream = send_http2(&sender, &message, true).await?;
                sleep(Duration::from_millis(random.u64(0..100))).await;
            },
        }
    }

    async fn trickle(&self, connection: Connection) -> io::Result<()> {
        let mut message = self.client.fill(&self.request);
        if message.body.is_empty() {
            message.body.push(vec![b' '; TRICKLED].into());
        }
        let slow = TRICKLED.min(message.body.iter().map(Bytes::len).sum());

        match connection {
            Connection::Serial(_reader, mut writer) => {
                let mut parts = encode(&message);
                let end = split_off_end(&mut parts, slow);
                write(&mut writer, &parts).await?;
                for byte in end {
                    sleep(TRICKLE_PAUSE).await;
                    writer.write_u8(byte).await?;
                }
            }
            Connection::Http2(sender) => {
                let (_response, mut stream) = send_http2(&sender, &message, false).await?;
                let end = split_off_end(&mut message.body, slow);
                for part in message.body {
                    stream.send_data(part, false).map_err(io::Error::other)?;
                }
                for byte in end {
                    sleep(TRICKLE_PAUSE).await;
                    stream.send_data(vec![byte].into(), false).map_err(io::Error::other)?;
                }
            }
        }
        Ok(())
    }

    async fn never_read(&self, mut connection: Connection) -> io::Result<()> {
        let mut streams = Vec::new();
        for _ in 0..UNREAD / BATCH {
            let message = self.client.fill(&self.request);
            let parts = encode(&message);
            for _ in 0..BATCH {
                match &mut connection {
                    Connection::Serial(_, writer) => write(writer, &parts).await?,
                    Connection::Http2(sender) => {
                        streams.push(send_http2(sender, &message, true).await?);
                    }
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
        pending().await
    }

    fn record(&self, response: &Response) {
        self.answers.fetch_add(1, Ordering::Relaxed);

        let crash = (response.status == 500).then(|| response.to_string());
        if let Some(violation) = crash.or(response.check_retry_after().err()) {
            self.violation.lock().unwrap().get_or_insert(violation);
        }
    }
}

/// Removes the last `count` bytes from `parts`, and returns them.
fn split_off_end(parts: &mut [Bytes], count: usize) -> Vec<u8> {
    let mut end = Vec::new();
    for part in parts.iter_mut().rev() {
        let kept = part.len().saturating_sub(count - end.len());
        end.splice(..0, part.split_off(kept));
    }
    end
}
