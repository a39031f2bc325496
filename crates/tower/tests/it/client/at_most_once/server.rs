//! A server that ends streams and connections at random, but never refuses a request that it has
//! run. A request runs as soon as its headers arrive, because a handler need not read the body.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use fastrand::Rng;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, stream};
use h2::Reason;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, copy, duplex, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const ALL_STREAMS: u32 = u32::MAX >> 1;

/// Returns a path that the server can find without decoding HPACK. The prefix takes two whole
/// bytes, and each of the letters takes one: 0xfc or 0xfd.
pub(super) fn path(number: u16) -> String {
    format!("/00{}", format!("{number:016b}").replace('0', "X").replace('1', "Z"))
}

pub(super) fn pause(random: &mut Rng) -> Duration {
    Duration::from_millis(random.u64(..5) * 4)
}

#[derive(Clone, Default)]
pub(super) struct Server {
    /// How often the request with each number has run.
    pub(super) runs: Arc<Mutex<BTreeMap<u16, u32>>>,
}

enum Event {
    Answer(u32),
    ShutdownNotice,
    GoAway(Reason),
    Close,
}

impl Server {
    pub(super) async fn accept(self, listener: TcpListener, is_http2: bool, mut random: Rng) {
        let mut tasks = JoinSet::new();
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            let (near, far) = duplex(1 << 16);
            let limit = [1, 2, 4, 100][random.usize(..4)];

            tasks.spawn(relay(socket, far, random.fork()));
            if is_http2 && random.u8(..4) > 0 {
                tasks.spawn(self.clone().serve_frames(near, limit, random.fork()).map(drop));
            } else {
                tasks.spawn(self.clone().serve_with_hyper(near, limit, random.fork()));
            }
        }
    }

    /// Counts a run of the request whose number is in `head`, written with these two digits.
    fn run(&self, head: &[u8], digits: [u8; 2]) {
        let bits = head.windows(16).find(|bits| bits.iter().all(|bit| digits.contains(bit)));
        let number =
            bits.unwrap().iter().fold(0, |sum, &bit| sum * 2 + u16::from(bit == digits[1]));
        *self.runs.lock().entry(number).or_default() += 1;
    }

    async fn serve_with_hyper(self, socket: DuplexStream, limit: u8, mut random: Rng) {
        let (work, life) = (pause(&mut random), pause(&mut random) * 3);
        let service = hyper::service::service_fn(|request: Request<Incoming>| {
            self.run(request.uri().path().as_bytes(), *b"XZ");
            async move {
                sleep(work).await;
                request.into_body().collect().await.map(|_| Response::new(Body::empty()))
            }
        });
        let mut builder = Builder::new(TokioExecutor::new());
        builder.http2().max_concurrent_streams(u32::from(limit));
        let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service));

        if tokio::time::timeout(life, &mut connection).await.is_err() && random.bool() {
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    }

    /// Speaks HTTP/2 by hand, because hyper cannot keep accepting streams after a shutdown notice
    /// for a while, as proxies do.
    async fn serve_frames(
        self,
        socket: DuplexStream,
        limit: u8,
        mut random: Rng,
    ) -> io::Result<()> {
        let (mut reader, mut writer) = split(socket);
        reader.read_exact(&mut [0; 24]).await?;
        writer.write_all(&frame(SETTINGS, 0, 0, &[0, 3, 0, 0, 0, limit])).await?;
        let mut frames = pin!(stream::unfold(reader, async |mut reader| {
            let length_and_kind = reader.read_u32().await.ok()?;
            let (flags, id) = (reader.read_u8().await.ok()?, reader.read_u32().await.ok()?);
            let mut data = vec![0; length_and_kind as usize >> 8];
            reader.read_exact(&mut data).await.ok()?;
            Some(((length_and_kind as u8, flags, id, data), reader))
        }));

        let after = |time, event| sleep(time).map(|()| event);
        let mut events = FuturesUnordered::new();
        let ending = match random.u8(..5) {
            0 => Event::GoAway(Reason::NO_ERROR),
            1 => Event::GoAway(Reason::INTERNAL_ERROR),
            _ => Event::ShutdownNotice,
        };
        events.push(after(pause(&mut random) * 3, ending));

        let (mut last_run, mut is_accepting) = (0, true);
        loop {
            let reply = tokio::select! {
                biased;
                next = frames.next() => match next.ok_or(io::ErrorKind::UnexpectedEof)? {
                    (SETTINGS, 0, ..) => frame(SETTINGS, 1, 0, &[]),
                    (HEADERS, _, id, _) if random.u8(..16) == 0 => reset(id, Reason::REFUSED_STREAM),
                    (HEADERS, _, id, head) if is_accepting => {
                        self.run(&head, [0xfc, 0xfd]);
                        last_run = id;
                        events.push(after(pause(&mut random), Event::Answer(id)));
                        continue;
                    }
                    _ => continue,
                },
                Some(event) = events.next() => match event {
                    Event::Answer(id) => match random.u8(..24) {
                        0 => reset(id, Reason::NO_ERROR),
                        1 => reset(id, Reason::CANCEL),
                        2 => reset(id, Reason::INTERNAL_ERROR),
                        // Status 200, without a body.
                        _ => frame(HEADERS, 5, id, &[0x88]),
                    },
                    Event::ShutdownNotice => {
                        events.push(after(pause(&mut random), Event::GoAway(Reason::NO_ERROR)));
                        go_away(ALL_STREAMS, Reason::NO_ERROR)
                    }
                    Event::GoAway(reason) => {
                        is_accepting = false;
                        events.push(after(pause(&mut random) * 2, Event::Close));
                        go_away(last_run, reason)
                    }
                    Event::Close => return Ok(()),
                },
            };
            writer.write_all(&reply).await?;
        }
    }
}

/// Passes bytes on in both directions. May close or reset the connection after any of them.
async fn relay(mut socket: TcpStream, server: DuplexStream, mut random: Rng) {
    socket.set_nodelay(true).unwrap();
    if random.bool() {
        socket.set_zero_linger().unwrap();
    }
    let mut limit = |most| if random.u8(..6) == 0 { random.u64(..most) } else { u64::MAX };

    let (requests, mut to_client) = socket.split();
    let (responses, mut to_server) = split(server);
    let (mut requests, mut responses) = (requests.take(limit(500)), responses.take(limit(150)));
    tokio::select! {
        biased;
        _ = copy(&mut requests, &mut to_server) => {}
        _ = copy(&mut responses, &mut to_client) => {}
    }
}

fn frame(kind: u8, flags: u8, id: u32, data: &[u8]) -> Vec<u8> {
    [&[0, 0, data.len() as u8, kind, flags][..], &id.to_be_bytes(), data].concat()
}

fn reset(id: u32, reason: Reason) -> Vec<u8> {
    frame(RST_STREAM, 0, id, &u32::from(reason).to_be_bytes())
}

fn go_away(last_id: u32, reason: Reason) -> Vec<u8> {
    frame(GOAWAY, 0, 0, &[last_id.to_be_bytes(), u32::from(reason).to_be_bytes()].concat())
}
