//! Decides what happens to a delivery, such as sending it now or holding it during quiet hours. The
//! decision is a pure function of the delivery and its `Situation`.
//!
//! The decision is made right before each attempt, and not just when the event arrives. So an
//! opt-out, or the start of quiet hours, also applies to messages that are already queued.

use crate::delivery::{Channel, Delivery, State};
use crate::user::Mode;

/// The facts that `decide` needs besides the delivery itself.
pub(crate) struct Situation {
    pub(crate) mode: Mode,
    pub(crate) is_expired: bool,
    pub(crate) is_quiet: bool,
    /// `None` if the user has no address on the channel, or the channel has no provider.
    pub(crate) address: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    End(State),
    Digest,
    Inbox,
    Hold,
    Send {
        to: String,
        /// Whether the message must first pass the push rate limit.
        is_limited: bool,
    },
}

pub(crate) fn decide(delivery: &Delivery, situation: Situation) -> Plan {
    let Situation { mode, is_expired, is_quiet, address } = situation;
    let can_wait = !delivery.is_urgent();

    if mode == Mode::Off {
        return Plan::End(State::Stopped);
    }
    if is_expired {
        return Plan::End(State::Expired);
    }
    if mode == Mode::Digest && can_wait && !delivery.kind.is_digest() {
        return Plan::Digest;
    }
    // An in-app message makes no sound, so it ignores quiet hours.
    if delivery.channel == Channel::App {
        return Plan::Inbox;
    }

    match address {
        None => Plan::End(State::Unreachable),
        Some(_) if can_wait && is_quiet => Plan::Hold,
        Some(to) => Plan::Send { to, is_limited: can_wait && delivery.channel == Channel::Push },
    }
}
