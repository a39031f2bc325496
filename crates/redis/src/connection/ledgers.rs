//! The ledgers of the cluster slots, and their sweeps.
//!
//! A script removes a ledger's ended entries when it adds one. That never happens in a slot whose
//! clients have all left, so processes also sweep one slot after the other.

use std::time::Duration;

use parking_lot::Mutex;
use redis::{ToRedisArgs, Value};
use tokio::runtime::Handle;
use tokio::time::Instant;
use voussoir_core::internal::random_id;

use super::Redis;
use super::cluster::{SLOTS, slot, tag_for_slot};
use super::script::Script;
use crate::error::RedisError;

/// With this interval, one process goes through all slots in two days.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// Only calls start sweeps, so after a pause, one call makes up for as many as this.
const MAX_SWEEPS_AT_ONCE: u16 = 60;

#[derive(Clone, Copy)]
pub(crate) enum LedgerKind {
    Months,
    IdempotencyKeys,
}

impl LedgerKind {
    /// Returns the name of the ledger that is in the same slot as `key`.
    pub(crate) fn ledger_for(self, key: &str) -> String {
        self.ledger_in(slot(key.as_bytes()))
    }

    fn ledger_in(self, slot: u16) -> String {
        let prefix = match self {
            Self::Months => "limit",
            Self::IdempotencyKeys => "idempotency",
        };
        format!("{prefix}:{{{}}} ledger", tag_for_slot(slot))
    }
}

/// The next sweep of each kind of ledger that is in use.
#[derive(Default)]
pub(super) struct Sweeps {
    months: Mutex<Option<Sweep>>,
    idempotency_keys: Mutex<Option<Sweep>>,
}

struct Sweep {
    due_at: Instant,
    slot: u16,
}

impl Sweeps {
    /// Returns the slots that it is time to sweep, and counts them as swept.
    fn take_due_slots(&self, kind: LedgerKind) -> Option<impl Iterator<Item = u16> + use<>> {
        let now = Instant::now();
        let mut next = match kind {
            LedgerKind::Months => self.months.lock(),
            LedgerKind::IdempotencyKeys => self.idempotency_keys.lock(),
        };

        // Start anywhere, so that a fleet, or a process that restarts often, covers all slots.
        let first = || Sweep { due_at: now + SWEEP_INTERVAL, slot: random_id() as u16 % SLOTS };
        let next = next.get_or_insert_with(first);
        let overdue = now.checked_duration_since(next.due_at)?;

        let missed = overdue.as_secs() / SWEEP_INTERVAL.as_secs();
        let count = (missed + 1).min(MAX_SWEEPS_AT_ONCE.into()) as u16;
        let slots = next.slot..next.slot + count;

        // Keep the rest of the interval, or calls that are 19 s apart would make a round take twice
        // as long.
        let rest = overdue.saturating_sub(Duration::from_secs(missed * SWEEP_INTERVAL.as_secs()));
        *next =
            Sweep { due_at: now + SWEEP_INTERVAL.saturating_sub(rest), slot: slots.end % SLOTS };
        Some(slots.map(|slot| slot % SLOTS))
    }
}

impl Redis {
    /// Runs `script` in the background for each ledger that is due, with that ledger as its key.
    pub(crate) fn sweep_if_due<A: ToRedisArgs>(
        &self,
        kind: LedgerKind,
        script: &'static Script,
        arguments: impl FnOnce() -> A,
    ) {
        if !self.checks_eviction {
            return;
        }
        let Some(slots) = self.shared.sweeps.take_due_slots(kind) else { return };
        let Ok(runtime) = Handle::try_current() else { return };

        let arguments = arguments().to_redis_args();
        let redis = self.clone();
        runtime.spawn(async move {
            for slot in slots {
                redis.sweep(script, &kind.ledger_in(slot), &arguments).await;
            }
        });
    }

    /// Repeats `script` for as long as it replies `MORE`.
    async fn sweep(&self, script: &'static Script, ledger: &str, arguments: &[Vec<u8>]) {
        loop {
            match self.attempt(script, &[ledger], arguments, |_| ()).await {
                Ok(Value::SimpleString(status)) if status == "MORE" => {}
                Err(error) if is_refusal(&error) => {
                    return self.shared.health.refused_sweeps.add(1);
                }
                // The next round makes up for an outage or a moving slot.
                _ => return,
            }
        }
    }
}

fn is_refusal(error: &RedisError) -> bool {
    // If an ended month has moved before its ledger, the script's error has no code of its own.
    let is_moving = error.is_slot_moving() || error.to_string().contains("non local key");
    error.code().is_some() && !error.is_transient() && !is_moving
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moving_slot_does_not_refuse_a_sweep() {
        for (reply, expected) in [
            ("ASK 7 127.0.0.1:6380", false),
            ("ERR Script attempted to access a non local key in a cluster node", false),
            ("ERR The user executing the script can't run this command or subcommand", true),
        ] {
            let value = redis::parse_redis_value(format!("-{reply}\r\n").as_bytes()).unwrap();
            let error = RedisError::Failed(value.extract_error().unwrap_err().into());
            assert_eq!(is_refusal(&error), expected, "{reply}");
        }
    }
}
