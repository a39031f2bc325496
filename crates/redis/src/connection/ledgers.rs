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
use super::call::Request;
use super::cluster::{SLOTS, slot, tag_for_slot};
use super::script::Script;

/// With this interval, one process goes through all slots in two days.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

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
    /// Returns the next slot if it is time to sweep it, and then counts it as swept.
    fn take_due_slot(&self, kind: LedgerKind) -> Option<u16> {
        let now = Instant::now();
        let mut next = match kind {
            LedgerKind::Months => self.months.lock(),
            LedgerKind::IdempotencyKeys => self.idempotency_keys.lock(),
        };

        // Start anywhere, so that a fleet, or a process that restarts often, covers all slots.
        let first = || Sweep { due_at: now + SWEEP_INTERVAL, slot: random_id() as u16 % SLOTS };
        let next = next.get_or_insert_with(first);
        if now < next.due_at {
            return None;
        }

        *next = Sweep { due_at: now + SWEEP_INTERVAL, slot: (next.slot + 1) % SLOTS };
        Some(next.slot)
    }
}

impl Redis {
    /// If a sweep is due, runs `script` in the background, with the next ledger as its only key.
    /// Repeats the script for as long as it replies `MORE`.
    pub(crate) fn sweep_if_due<A: ToRedisArgs>(
        &self,
        kind: LedgerKind,
        script: &'static Script,
        arguments: impl FnOnce() -> A,
    ) {
        let Some(slot) = self.shared.sweeps.take_due_slot(kind) else { return };
        let Ok(runtime) = Handle::try_current() else { return };

        let arguments = arguments().to_redis_args();
        let request = move || Request::script(script, &[kind.ledger_in(slot)], &arguments);
        let redis = self.clone();
        // A failure harms no caller, and the next round makes up for it.
        runtime.spawn(async move {
            let more = Value::SimpleString("MORE".into());
            while redis
                .topology()
                .call(request(), redis.timeouts())
                .await
                .is_ok_and(|it| it == more)
            {}
        });
    }
}
