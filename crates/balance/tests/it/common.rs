use std::sync::{Arc, Mutex};

use voussoir_balance::{
    Algorithm, Backend, Balancer, BalancerBuilder, BalancerEvent, Outcome, Pick,
};
use voussoir_core::ManualClock;

/// Returns backends with the ids `0`, `1`, … and the given weights. Each backend's value is its
/// index.
pub(crate) fn weighted(weights: &[u32]) -> impl Iterator<Item = Backend<usize>> {
    let weights = weights.iter().enumerate();
    weights.map(|(index, weight)| Backend::new(index.to_string(), index).with_weight(*weight))
}

/// Returns a builder with `count` equal backends.
pub(crate) fn builder(algorithm: Algorithm, count: usize) -> BalancerBuilder<usize> {
    Balancer::builder(algorithm).backends(weighted(&vec![1; count]))
}

/// Picks a backend `picks` times, and returns the backends' ids joined into one string. Each call
/// ends before the next one begins, without reporting a success or a failure.
pub(crate) fn picked<T>(balancer: &Balancer<T>, picks: usize) -> String {
    let next = |_| {
        let pick = balancer.pick().expect("a backend is available");
        let id = pick.id().to_owned();
        pick.ignore();
        id
    };
    (0..picks).map(next).collect()
}

/// Like [`picked`], but sorts the ids, because a round robin starts at a random backend.
pub(crate) fn picked_sorted<T>(balancer: &Balancer<T>, picks: usize) -> String {
    let mut ids: Vec<_> = picked(balancer, picks).chars().collect();
    ids.sort_unstable();
    ids.into_iter().collect()
}

/// Asserts that `count` is within six standard deviations of `share * picks`.
#[track_caller]
pub(crate) fn assert_share(count: u64, picks: u64, share: f64) {
    let mean = picks as f64 * share;
    let deviation = (mean * (1.0 - share)).sqrt();
    let is_close = (count as f64 - mean).abs() <= 6.0 * deviation;
    assert!(is_close, "{count} of {picks}, expected {mean} ± {deviation}");
}

/// Calls `pick` `picks` times, and asserts that backend `i` gets about the fraction `shares[i]` of
/// the calls. Each call ends without reporting a success or a failure.
#[track_caller]
pub(crate) fn assert_shares(picks: u64, shares: &[f64], mut pick: impl FnMut() -> Pick<usize>) {
    let mut counts = vec![0; shares.len()];
    for _ in 0..picks {
        let call = pick();
        counts[*call.value()] += 1;
        call.ignore();
    }

    for (count, share) in counts.into_iter().zip(shares) {
        assert_share(count, picks, *share);
    }
}

/// Picks the backend `id` as if the balancer had chosen it. Panics if the backend accepts no call,
/// for example because it is ejected and no probe is due.
pub(crate) fn pick_at<T>(balancer: &Balancer<T>, id: &str) -> Pick<T> {
    balancer.pick_if(|backend| backend.id() == id).expect("the backend accepts a call")
}

/// Reports five failed calls for a backend. With the default options, that ejects the backend if
/// another one is working.
pub(crate) fn eject<T>(balancer: &Balancer<T>, id: &str) {
    (0..5).for_each(|_| pick_at(balancer, id).failure());
}

/// Returns the ids of the available backends.
pub(crate) fn available<T>(balancer: &Balancer<T>) -> String {
    let available = balancer.backends().into_iter().filter(|backend| backend.available);
    available.map(|backend| backend.id.to_string()).collect()
}

/// Reports one health check for each letter in `checks`, where `S` is a success and `F` is a
/// failure.
pub(crate) fn check<T>(balancer: &Balancer<T>, id: &str, checks: &str) {
    for check in checks.chars() {
        let outcome = if check == 'S' { Outcome::Success } else { Outcome::Failure };
        balancer.report(id, outcome).expect("known id");
    }
}

/// A log of a balancer's events, as text.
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

/// Returns a builder for a round robin over `count` backends, together with its manual clock and
/// its event log.
pub(crate) fn observed(count: usize) -> (BalancerBuilder<usize>, ManualClock, Events) {
    let clock = ManualClock::new();
    let events = Events::default();
    let builder = builder(Algorithm::RoundRobin, count);
    (builder.clock(&clock).observer(events.observer()), clock, events)
}

/// Like [`observed`], but backend `1` is in the balancer's own zone and backend `0` is not.
pub(crate) fn two_zones() -> (BalancerBuilder<usize>, ManualClock, Events) {
    let (builder, clock, events) = observed(1);
    (builder.backend(Backend::new("1", 1).with_zone("here")).zone("here"), clock, events)
}

pub(crate) fn is_idle<T>(balancer: &Balancer<T>, id: &str) -> bool {
    balancer.backends().iter().any(|backend| &*backend.id == id && backend.in_flight == 0)
}
