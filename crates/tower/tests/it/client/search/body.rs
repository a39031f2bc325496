//! Bodies that follow a script, for requests and responses alike.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use fastrand::Rng;
use http::{HeaderMap, HeaderValue};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use tokio::time::{Sleep, sleep};

use super::pause;

pub(super) const TRAILER: &str = "x-checksum";

/// What a body sends, and when.
#[derive(Clone, Default)]
pub(super) struct Script {
    /// The parts of the body, each with the pause that comes before it.
    pub(super) parts: VecDeque<(Duration, Bytes)>,
    pub(super) trailers: Option<HeaderMap>,
    pub(super) has_known_length: bool,
    /// Whether `is_end_stream` returns `true` right after the last frame. If not, the reader only
    /// finds the end by polling again.
    pub(super) announces_end: bool,
    /// Whether the body fails instead of sending its last part.
    pub(super) breaks: bool,
}

impl Script {
    pub(super) fn empty() -> Self {
        Self { has_known_length: true, announces_end: true, ..Self::default() }
    }

    /// Returns a script with `length` random bytes, in up to four parts.
    pub(super) fn generate(length: usize, random: &mut Rng) -> Self {
        let mut rest = vec![0; length];
        random.fill(&mut rest);
        let mut rest = Bytes::from(rest);

        let is_slow = random.u8(..3) == 0;
        let mut parts = VecDeque::new();
        while !rest.is_empty() {
            let is_last = parts.len() == 3 || random.bool();
            let size = if is_last { rest.len() } else { random.usize(1..=rest.len()) };
            let pause = if is_slow { pause(random) } else { Duration::ZERO };
            parts.push_back((pause, rest.split_to(size)));
        }

        let has_known_length = random.bool();
        Self { parts, has_known_length, announces_end: random.bool(), ..Self::default() }
    }

    pub(super) fn with_trailers(self, checksum: u32) -> Self {
        let trailers = HeaderMap::from_iter([(TRAILER.parse().unwrap(), checksum.into())]);
        // Hide the length, because over HTTP/1, hyper sends trailers only after a body of unknown
        // length.
        Self { trailers: Some(trailers), has_known_length: false, ..self }
    }

    /// Turns each part into a gRPC message, by prefixing a compression flag and the part's length.
    pub(super) fn into_grpc(mut self) -> Self {
        for (_, part) in &mut self.parts {
            *part = grpc_message(part).into();
        }
        self
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns the content that the receiver should get.
    pub(super) fn content(&self) -> Content {
        let parts: Vec<&[u8]> = self.parts.iter().map(|(_, part)| &part[..]).collect();
        let trailer = self.trailers.as_ref().and_then(|trailers| trailers.get(TRAILER).cloned());
        Content { data: parts.concat(), trailer }
    }

    pub(super) fn play(self) -> ScriptedBody {
        ScriptedBody { script: self, timer: None }
    }
}

impl fmt::Debug for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<_> = self.parts.iter().map(|(pause, part)| (pause, part.len())).collect();
        f.debug_struct("Script")
            .field("parts", &parts)
            .field("trailers", &self.trailers)
            .field("has_known_length", &self.has_known_length)
            .field("announces_end", &self.announces_end)
            .field("breaks", &self.breaks)
            .finish()
    }
}

pub(super) fn grpc_message(data: &[u8]) -> Vec<u8> {
    [&[0][..], &(data.len() as u32).to_be_bytes(), data].concat()
}

pub(super) struct ScriptedBody {
    script: Script,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Body for ScriptedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Self { script, timer } = self.get_mut();
        let Some((pause, _)) = script.parts.front() else {
            return Poll::Ready(script.trailers.take().map(Frame::trailers).map(Ok));
        };

        if !pause.is_zero() {
            ready!(timer.get_or_insert_with(|| Box::pin(sleep(*pause))).as_mut().poll(context));
            *timer = None;
        }

        let (_, part) = script.parts.pop_front().unwrap();
        if script.breaks && script.parts.is_empty() {
            // Behave like many real streams, which seem to end normally if they are polled after an
            // error.
            *script = Script::default();
            return Poll::Ready(Some(Err(io::Error::other("the body's source has failed"))));
        }
        Poll::Ready(Some(Ok(Frame::data(part))))
    }

    fn is_end_stream(&self) -> bool {
        self.script.announces_end && self.script.is_empty() && self.script.trailers.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        if self.script.has_known_length {
            SizeHint::with_exact(self.script.parts.iter().map(|(_, part)| part.len() as u64).sum())
        } else {
            SizeHint::new()
        }
    }
}

/// The data and the trailer of a complete body.
#[derive(Default, PartialEq)]
pub(super) struct Content {
    pub(super) data: Vec<u8>,
    pub(super) trailer: Option<HeaderValue>,
}

impl Content {
    /// Reads a body to its end, but does not drop it.
    pub(super) async fn read<B: Body<Data = Bytes> + Unpin>(
        body: &mut B,
    ) -> Result<Self, B::Error> {
        let collected = body.collect().await?;
        let trailer = collected.trailers().and_then(|trailers| trailers.get(TRAILER).cloned());
        Ok(Self { data: collected.to_bytes().into(), trailer })
    }
}

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes and the trailer {:?}", self.data.len(), self.trailer)
    }
}
