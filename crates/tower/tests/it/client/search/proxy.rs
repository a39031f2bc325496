//! A proxy that passes on the bytes of a connection. While the test's `Scene` is injecting faults,
//! the proxy may cut the connection after any byte, or shut an HTTP/2 connection down in the ways
//! that real proxies do.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use fastrand::Rng;
use futures_util::{Stream, StreamExt, stream};
use h2::Reason;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, split};
use tokio::net::TcpStream;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::{Scene, pause};
use crate::support::one_of;

const PREFACE_LENGTH: usize = 24;
const FRAME_HEAD_LENGTH: usize = 9;
const HEADERS: u8 = 1;
const GOAWAY: u8 = 7;
const ALL_STREAMS: u32 = u32::MAX >> 1;

/// A step of an HTTP/2 shutdown (RFC 9113 §6.8).
#[derive(Clone, Copy)]
enum Step {
    /// Announces the shutdown, but still accepts all streams.
    Notice,
    /// Stops forwarding to the server, so later requests do not run.
    StopReading,
    /// Tells the client which stream was the last to reach the server.
    GoAway(Reason),
    Close,
}

fn shutdown_steps(random: &mut Rng) -> Vec<Step> {
    let reason = one_of(random, [Reason::NO_ERROR, Reason::INTERNAL_ERROR]);
    match random.u8(..8) {
        0 => Vec::new(),
        1 | 2 => vec![Step::StopReading, Step::GoAway(reason), Step::Close],
        _ => vec![Step::Notice, Step::StopReading, Step::GoAway(Reason::NO_ERROR), Step::Close],
    }
}

pub(super) async fn relay(
    mut client: TcpStream,
    mut server: DuplexStream,
    scene: Arc<Scene>,
) -> io::Result<()> {
    let mut random = scene.random();
    client.set_nodelay(true)?;
    if random.bool() {
        // With a zero linger time, closing the socket resets the connection.
        client.set_zero_linger()?;
    }

    if scene.is_http2 {
        let mut preface = [0; PREFACE_LENGTH];
        client.read_exact(&mut preface).await?;
        server.write_all(&preface).await?;
    }

    let is_bad = || scene.has_bad_proxy && scene.has_faults();
    let shuts_down = scene.is_http2 && is_bad();
    let steps = if shuts_down { shutdown_steps(&mut random) } else { Vec::new() };
    let steps: Vec<_> = steps.into_iter().map(|step| (pause(&mut random) * 3, step)).collect();
    let mut steps = pin!(stream::iter(steps).then(async |(pause, step)| {
        sleep(pause).await;
        step
    }));

    let (from_client, mut to_client) = client.split();
    let (from_server, mut to_server) = split(server);
    let mut requests = pin!(chunks(from_client, scene.is_http2));
    let mut responses = pin!(chunks(from_server, scene.is_http2));

    let is_fragile = random.u8(..3) == 0;
    let mut cut = |chunk: &[u8]| {
        let is_cut = is_fragile && is_bad() && random.u8(..16) == 0;
        is_cut.then(|| random.usize(..=chunk.len()))
    };

    let mut last_stream = 0;
    let mut is_reading = true;
    // Hold back the shutdown until the server has sent something, because the first frame that a
    // client receives must be the server's `SETTINGS`.
    let mut has_server_spoken = false;
    loop {
        tokio::select! {
            biased;
            chunk = requests.next(), if is_reading => {
                let chunk = chunk.ok_or(io::ErrorKind::UnexpectedEof)?;
                if scene.is_http2 && chunk[3] == HEADERS {
                    let stream = u32::from_be_bytes(chunk[5..9].try_into().unwrap());
                    last_stream = last_stream.max(stream);
                }
                pass_on(&chunk, cut(&chunk), &mut to_server).await?;
                // Yield, so that the server can start handling a request even if the next frame
                // resets it.
                yield_now().await;
            }
            chunk = responses.next() => {
                let chunk = chunk.ok_or(io::ErrorKind::UnexpectedEof)?;
                has_server_spoken = true;
                pass_on(&chunk, cut(&chunk), &mut to_client).await?;
            }
            Some(step) = steps.next(), if has_server_spoken => match step {
                Step::Notice => to_client.write_all(&go_away(ALL_STREAMS, Reason::NO_ERROR)).await?,
                Step::StopReading => is_reading = false,
                Step::GoAway(reason) => to_client.write_all(&go_away(last_stream, reason)).await?,
                Step::Close => return Ok(()),
            },
        }
    }
}

/// Splits the input into whole frames for HTTP/2, so that we can insert our own between them. For
/// HTTP/1, yields the bytes as they arrive.
fn chunks(reader: impl AsyncRead + Unpin, is_http2: bool) -> impl Stream<Item = Vec<u8>> {
    stream::unfold(reader, move |mut reader| async move {
        let mut chunk = Vec::with_capacity(4096);
        if is_http2 {
            chunk.resize(FRAME_HEAD_LENGTH, 0);
            reader.read_exact(&mut chunk).await.ok()?;
            let length = u32::from_be_bytes([0, chunk[0], chunk[1], chunk[2]]);
            chunk.resize(FRAME_HEAD_LENGTH + length as usize, 0);
            reader.read_exact(&mut chunk[FRAME_HEAD_LENGTH..]).await.ok()?;
        } else {
            reader.read_buf(&mut chunk).await.ok()?;
        }
        (!chunk.is_empty()).then_some((chunk, reader))
    })
}

/// Writes a chunk. If `cut` is set, writes only that many bytes, and then fails.
async fn pass_on(
    chunk: &[u8],
    cut: Option<usize>,
    writer: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    writer.write_all(&chunk[..cut.unwrap_or(chunk.len())]).await?;
    if cut.is_some() { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
}

fn go_away(last_stream: u32, reason: Reason) -> Vec<u8> {
    let head = [0, 0, 8, GOAWAY, 0, 0, 0, 0, 0];
    [&head[..], &last_stream.to_be_bytes(), &u32::from(reason).to_be_bytes()].concat()
}
