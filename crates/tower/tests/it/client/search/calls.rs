//! The calls in a test scenario (`Scene`): what each caller sends, and what it must get back.

use std::time::Duration;

use fastrand::Rng;
use http::Method;
use parking_lot::Mutex;

use super::body::Script;
use super::client::Library;
use super::pause;
use crate::support::one_of;

#[derive(Debug)]
pub(super) struct Call {
    pub(super) number: usize,
    /// The time from the start of the scene until the call is made.
    pub(super) start: Duration,
    pub(super) method: Method,
    pub(super) is_idempotent: bool,
    pub(super) upload: Script,
    /// The response body that the server sends for this call, even with an HTTP error status.
    pub(super) response: Script,
    /// The time after which the caller gives up, and drops the call or its response.
    pub(super) patience: Option<Duration>,
    pub(super) arrivals: Mutex<Arrivals>,
}

/// How often the server has seen a request.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrivals {
    pub(super) all: u32,
    /// The arrivals that the server did not refuse.
    pub(super) runs: u32,
    /// The arrivals whose body the server has read to its end.
    pub(super) complete: u32,
}

impl Call {
    pub(super) fn generate(
        number: usize,
        library: Library,
        replay_up_to: usize,
        random: &mut Rng,
    ) -> Self {
        let method = one_of(random, [Method::GET, Method::PUT, Method::POST, Method::POST]);

        let shorter = random.usize(..=replay_up_to);
        let longer = replay_up_to + random.usize(1..=replay_up_to + 10);
        let length = one_of(random, [0, shorter, shorter, replay_up_to, replay_up_to + 1, longer]);
        let mut upload = Script::generate(length, random);
        upload.breaks = length > 0 && random.u8(..16) == 0;

        if library == Library::Tonic {
            upload = upload.into_grpc();
        } else if length == 0 && random.bool() {
            upload = Script::empty();
        } else if random.u8(..3) == 0 {
            upload = upload.with_trailers(random.u32(..));
        }

        Self {
            start: pause(random) * random.u32(..3),
            is_idempotent: method.is_idempotent(),
            method,
            upload,
            ..Self::plain(number, library, random)
        }
    }

    /// Returns a `GET` without a body.
    pub(super) fn plain(number: usize, library: Library, random: &mut Rng) -> Self {
        // Use random bytes, so that a response that reaches the wrong caller is noticed.
        let mut response = Script::generate(random.usize(8..200), random).into_grpc();
        if library == Library::Tonic || random.bool() {
            response = response.with_trailers(random.u32(..));
        }

        Self {
            number,
            start: Duration::ZERO,
            method: Method::GET,
            is_idempotent: true,
            upload: Script::empty(),
            response,
            patience: None,
            arrivals: Mutex::default(),
        }
    }

    /// Returns the path, which also serves as the name of a gRPC method.
    pub(super) fn path(&self) -> String {
        format!("/{}/{}", self.method, self.number)
    }
}
