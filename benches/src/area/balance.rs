//! Picking one of ten backends and ending the call, compared with `tower` and `weighted-rs`.
//!
//! In most rows, the baseline is a hand-written list in a `Mutex`, which counts calls in flight but
//! has no weights, health checks, or draining. `tower`'s balancer can only be used by one caller at
//! a time. None of the alternatives eject backends, so we turn ejection off except in the row
//! "round robin, defaults".

use core::cell::RefCell;
use core::convert::Infallible;
use core::future::{Future, Ready, ready};
use core::hint::black_box;
use core::pin::pin;
use core::sync::atomic::{AtomicUsize, Ordering};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::Arc;

use parking_lot::Mutex;
use tower::Service;
use tower::balance::p2c::Balance;
use tower::discover::ServiceList;
use tower::load::{CompleteOnResponse, Load, PeakEwma, PendingRequests};
use tower::util::ServiceFn;
use voussoir::balance::{Algorithm, Backend, Balancer, EjectionOptions};
use weighted_rs::{SmoothWeight, Weight};

use super::Area;
use crate::harness::case::{Case, Contestant, Timed};
use crate::harness::floor::Floor;
use crate::inputs::{Inputs, SplitMix};

/// The benchmarks of load balancing.
pub const AREA: Area =
    Area { name: "balance", about: "pick one of ten backends, then end the call", cases };

const BACKENDS: usize = 10;

fn cases(_: &Inputs) -> Vec<Case> {
    let case = |name, algorithm, in_flight, peers| {
        Timed::new(name, ours(balancer(algorithm, false, no_ejection()), in_flight), peers)
    };
    let defaults = ours(balancer(Algorithm::RoundRobin, false, EjectionOptions::default()), 0);
    let two_choices =
        tower("tower", |service| PendingRequests::new(service, CompleteOnResponse::default()));
    let ewma = tower("tower", |service| {
        let rtt = Duration::from_millis(1);
        let decay = 10e9;
        PeakEwma::new(service, rtt, decay, CompleteOnResponse::default())
    });

    vec![
        Timed::new("round robin, defaults", defaults, Vec::new())
            .floor(Floor::Custom(list_in_turn))
            .into(),
        case("round robin", Algorithm::RoundRobin, 0, Vec::new())
            .floor(Floor::Custom(list_in_turn))
            .allocations()
            .into(),
        weighted_round_robin().into(),
        case("random", Algorithm::Random, 0, Vec::new())
            .floor(Floor::Custom(|| list(0, |list| random(list.len()))))
            .into(),
        case("least connections, idle", Algorithm::LeastConnections, 0, Vec::new())
            .floor(Floor::Custom(|| list(0, least_loaded)))
            .into(),
        case("least connections, busy", Algorithm::LeastConnections, 20, Vec::new())
            .floor(Floor::Custom(|| list(20, least_loaded)))
            .into(),
        case("power of two, busy", Algorithm::PowerOfTwo, 20, vec![two_choices])
            .floor(Floor::Custom(|| list(20, less_loaded_of_two)))
            .allocations()
            .into(),
        case("peak EWMA", Algorithm::PeakEwma, 0, vec![ewma]).floor(Floor::Instant).into(),
    ]
}

fn no_ejection() -> EjectionOptions {
    EjectionOptions::default().max_share(0.0)
}

fn addresses() -> impl Iterator<Item = String> {
    (1..=BACKENDS).map(|backend| format!("127.0.0.1:{backend}"))
}

/// Creates a balancer over equal backends, or over backends with the weights 1 to 10.
fn balancer(algorithm: Algorithm, weighted: bool, ejection: EjectionOptions) -> Balancer<String> {
    let backends = addresses().zip(1..).map(|(address, weight)| {
        Backend::new(address.clone(), address).with_weight(if weighted { weight } else { 1 })
    });
    Balancer::builder(algorithm)
        .backends(backends)
        .ejection(ejection)
        .build()
        .expect("the options are valid")
}

/// Creates a contestant that picks a backend while each backend has about `in_flight` other calls
/// in flight.
fn ours(balancer: Balancer<String>, in_flight: usize) -> Contestant {
    let held: Vec<_> = (0..in_flight * BACKENDS).map(|_| balancer.pick()).collect();
    Contestant::each("voussoir", move |_| {
        let Ok(pick) = balancer.pick() else { return false };
        black_box(pick.value());
        pick.success();
        held.len() == in_flight * BACKENDS
    })
}

/// An address and the number of calls in flight.
type Counted = Arc<(String, AtomicUsize)>;

/// Creates a contestant that picks from a plain list in a `Mutex`, as a hand-written balancer
/// would.
fn list(
    in_flight: usize,
    choose: impl Fn(&[Counted]) -> usize + Send + Sync + 'static,
) -> Contestant {
    let backend = |address| Arc::new((address, AtomicUsize::new(in_flight)));
    let list: Mutex<Vec<Counted>> = Mutex::new(addresses().map(backend).collect());

    Contestant::each("list in a Mutex", move |_| {
        let list = list.lock();
        let backend = Arc::clone(&list[choose(&list)]);
        drop(list);

        backend.1.fetch_add(1, Ordering::Relaxed);
        black_box(&backend.0);
        backend.1.fetch_sub(1, Ordering::Relaxed) > 0
    })
}

fn list_in_turn() -> Contestant {
    let turn = AtomicUsize::new(0);
    list(0, move |list| turn.fetch_add(1, Ordering::Relaxed) % list.len())
}

fn least_loaded(list: &[Counted]) -> usize {
    (0..list.len()).min_by_key(|&at| list[at].1.load(Ordering::Relaxed)).unwrap_or(0)
}

/// Draws two different backends and returns the one with fewer calls in flight.
fn less_loaded_of_two(list: &[Counted]) -> usize {
    let one = random(list.len());
    let other = (one + 1 + random(list.len() - 1)) % list.len();
    let load = |at: usize| list[at].1.load(Ordering::Relaxed);
    if load(other) < load(one) { other } else { one }
}

/// Returns a random number below `end`, from a thread-local generator.
fn random(end: usize) -> usize {
    thread_local!(static RANDOM: RefCell<SplitMix> = const { RefCell::new(SplitMix::new(1)) });
    RANDOM.with_borrow_mut(|random| random.below(end as u64) as usize)
}

/// Compares weighted round robins over backends with the weights 1 to 10.
fn weighted_round_robin() -> Timed {
    // weighted-rs clones the item that it picks, so give it numbers, which are cheaper to clone
    // than addresses.
    let mut smooth = SmoothWeight::new();
    (0..BACKENDS).zip(1..).for_each(|(backend, weight)| smooth.add(backend, weight));
    let smooth = Mutex::new(smooth);
    let peer = Contestant::each("weighted-rs in a Mutex", move |_| {
        black_box(smooth.lock().next()).is_some()
    });
    let ours = ours(balancer(Algorithm::RoundRobin, true, no_ejection()), 0);
    Timed::new("weighted round robin", ours, vec![peer])
}

/// A service that answers immediately.
type Instantly = ServiceFn<fn(()) -> Ready<Result<(), Infallible>>>;

/// Creates a contestant with `tower`'s power-of-two-choices balancer, over services that answer
/// immediately.
fn tower<L>(name: &str, load: impl Fn(Instantly) -> L) -> Contestant
where
    L: Service<(), Response = (), Error = Infallible> + Load + Send + 'static,
    L::Metric: core::fmt::Debug,
    L::Future: Send,
{
    let service = |_| load(tower::service_fn(|()| ready(Ok(()))));
    let services: Vec<L> = (0..BACKENDS).map(service).collect();
    let balance = Mutex::new(Balance::new(ServiceList::new::<()>(services)));

    Contestant::looping(name, move |span| {
        let mut balance = balance.lock();
        let mut context = Context::from_waker(Waker::noop());
        let one = |_| {
            if !matches!(balance.poll_ready(&mut context), Poll::Ready(Ok(()))) {
                return 0;
            }
            u64::from(pin!(balance.call(())).poll(&mut context).is_ready())
        };
        span.indices().map(one).sum()
    })
}
