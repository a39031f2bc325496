use std::sync::{Arc, Mutex};

use voussoir_balance::{Algorithm, Backend, Balancer, BalancerBuilder, BalancerEvent, Outcome};
use voussoir_core::ManualClock;

/// Returns `short`, or `short` × 20 if `VOUSSOIR_LONG` is set.
pub(crate) fn scaled(short: u64) -> u64 {
    if std::env::var_os("VOUSSOIR_LONG").is_some() { short * 20 } else { short }
}

/// Returns backends with the ids `0`, `1`, … and these weights. The value is the index.
pub(crate) fn weighted(weights: &[u32]) -> impl Iterator<Item = Backend<usize>> {
    let weights = weights.iter().enumerate();
    weights.map(|(index, weight)| Backend::new(index.to_string(), index).with_weight(*weight))
}

/// Returns a builder with `count` equal backends.
pub(crate) fn builder(algorithm: Algorithm, count: usize) -> BalancerBuilder<usize> {
    Balancer::builder(algorithm).backends(weighted(&vec![1; count]))
}

/// Returns the ids of the next picks. Each call ends before the next one begins.
pub(crate) fn picked<T>(balancer: &Balancer<T>, picks: usize) -> String {
    (0..picks).map(|_| balancer.pick().expect("a backend is available").id().to_owned()).collect()
}

/// Returns the ids of the available backends.
pub(crate) fn available<T>(balancer: &Balancer<T>) -> String {
    let available = balancer.backends().into_iter().filter(|backend| backend.available);
    available.map(|backend| backend.id.to_string()).collect()
}

/// Reports health checks: `S` for a success, `F` for a failure.
pub(crate) fn check<T>(balancer: &Balancer<T>, id: &str, checks: &str) {
    for check in checks.chars() {
        let outcome = if check == 'S' { Outcome::Success } else { Outcome::Failure };
        balancer.report(id, outcome).expect("known id");
    }
}

/// The text of all events, for tests that run on a manual clock.
#[derive(Clone, Default)]
pub(crate) struct Events(Arc<Mutex<Vec<String>>>);

impl Events {
    pub(crate) fn observer(&self) -> impl Fn(&BalancerEvent) + Send + Sync + 'static {
        let events = self.clone();
        move |event| events.push(event.to_string())
    }

    pub(crate) fn push(&self, event: String) {
        self.0.lock().expect("not poisoned").push(event);
    }

    pub(crate) fn take(&self) -> Vec<String> {
        core::mem::take(&mut self.0.lock().expect("not poisoned"))
    }
}

/// Returns a round robin over `count` backends on a manual clock, and its events.
pub(crate) fn observed(count: usize) -> (BalancerBuilder<usize>, ManualClock, Events) {
    let (clock, events) = (ManualClock::new(), Events::default());
    let builder = builder(Algorithm::RoundRobin, count);
    (builder.clock(&clock).observer(events.observer()), clock, events)
}

pub(crate) fn is_idle<T>(balancer: &Balancer<T>, id: &str) -> bool {
    balancer.backends().iter().any(|backend| &*backend.id == id && backend.in_flight == 0)
}
