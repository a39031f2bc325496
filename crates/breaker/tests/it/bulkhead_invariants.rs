//! Random sequences of operations on a bulkhead, with an executor that polls a pending future again
//! only after the future was woken.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use proptest::prelude::*;
use test_support::cases;
use voussoir_breaker::{Bulkhead, BulkheadError, BulkheadPermit, ManualClock};

use crate::common::{MS, SECOND};

#[derive(Clone, Copy, Debug)]
struct Options {
    limit: u32,
    queue: u32,
    max_per_key: Option<u32>,
    newest_first: bool,
}

#[derive(Clone, Copy, Debug)]
struct Client {
    key: Option<u8>,
    priority: u8,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    TryAcquire(Client),
    Acquire(Client),
    Release(usize),
    Cancel(usize),
    /// Stops polling a waiting call, or resumes polling it.
    TogglePolling(usize),
    SetLimit(u32),
    Advance(u32),
    /// Polls the calls that have been woken. This is a separate step, so that other steps can
    /// cancel calls and release permits between a wake-up and its poll.
    Run,
}

fn options() -> impl Strategy<Value = Options> {
    (1..12_u32, 0..12_u32, prop::option::weighted(0.3, 0..4_u32), any::<bool>()).prop_map(
        |(limit, queue, max_per_key, newest_first)| Options {
            limit,
            queue,
            max_per_key,
            newest_first,
        },
    )
}

fn step() -> impl Strategy<Value = Step> {
    let client = || {
        (prop::option::weighted(0.8, 0..4_u8), 0..3_u8)
            .prop_map(|(key, priority)| Client { key, priority })
    };
    prop_oneof![
        4 => client().prop_map(Step::TryAcquire),
        16 => client().prop_map(Step::Acquire),
        10 => any::<usize>().prop_map(Step::Release),
        2 => any::<usize>().prop_map(Step::Cancel),
        2 => any::<usize>().prop_map(Step::TogglePolling),
        1 => (0..12_u32).prop_map(Step::SetLimit),
        4 => (0..30_u32).prop_map(Step::Advance),
        8 => Just(Step::Run),
    ]
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct Call {
    client: Client,
    future: Pin<Box<dyn Future<Output = Result<BulkheadPermit, BulkheadError>>>>,
    woken: Arc<Woken>,
    is_polled: bool,
}

struct World {
    options: Options,
    clock: ManualClock,
    bulkhead: Bulkhead,
    calls: Vec<Call>,
    permits: Vec<(Client, BulkheadPermit)>,
    /// Whether a future has ever been left unpolled, in which case a permit might be reserved for
    /// it.
    has_neglected_a_call: bool,
}

impl World {
    fn new(options: Options) -> Self {
        let clock = ManualClock::new();
        let mut builder =
            Bulkhead::builder(options.limit).queue(options.queue, Duration::MAX).clock(&clock);
        if let Some(max_per_key) = options.max_per_key {
            builder = builder.max_per_key(max_per_key);
        }
        if options.newest_first {
            builder = builder.newest_first();
        }

        let bulkhead = builder.build();
        Self {
            options,
            clock,
            bulkhead,
            calls: Vec::new(),
            permits: Vec::new(),
            has_neglected_a_call: false,
        }
    }

    fn handle(&self, client: Client) -> Bulkhead {
        let bulkhead = self.bulkhead.with_priority(client.priority);
        client.key.map_or(bulkhead.clone(), |key| bulkhead.for_key(&key))
    }

    fn play(&mut self, step: Step) {
        let calls = self.calls.len();
        match step {
            Step::TryAcquire(client) => {
                if let Ok(permit) = self.handle(client).try_acquire() {
                    self.admit(client, permit);
                }
            }
            Step::Acquire(client) => {
                let bulkhead = self.handle(client);
                let future = Box::pin(async move { bulkhead.acquire_async().await });
                self.poll(Call { client, future, woken: Arc::default(), is_polled: true });
            }
            Step::Release(index) if !self.permits.is_empty() => {
                drop(self.permits.remove(index % self.permits.len()));
            }
            Step::Cancel(index) if calls > 0 => drop(self.calls.remove(index % calls)),
            Step::TogglePolling(index) if calls > 0 => {
                self.calls[index % calls].is_polled ^= true;
                self.has_neglected_a_call = true;
            }
            Step::SetLimit(limit) => self.bulkhead.set_limit(limit),
            Step::Advance(millis) => self.clock.advance(millis * MS),
            Step::Run => self.settle(),
            _ => {}
        }

        let held = self.permits.len() as u32;
        assert_eq!(self.bulkhead.available(), self.bulkhead.limit().saturating_sub(held));
        assert!(self.bulkhead.waiting() <= self.calls.len().min(self.options.queue as usize));
    }

    fn poll(&mut self, mut call: Call) {
        let waker = Waker::from(Arc::clone(&call.woken));
        match call.future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(Ok(permit)) => self.admit(call.client, permit),
            Poll::Ready(Err(_)) => {}
            Poll::Pending => self.calls.push(call),
        }
    }

    fn admit(&mut self, client: Client, permit: BulkheadPermit) {
        self.permits.push((client, permit));
        let limit = self.bulkhead.limit();
        assert!(self.permits.len() as u32 <= limit, "more permits than the limit");

        if client.key.is_some() {
            let share = (limit - (limit / 5).max(1)).max(1);
            assert!(self.held_by(client) <= share.min(self.max_per_key()), "more than its share");
        }
    }

    fn held_by(&self, client: Client) -> u32 {
        self.permits.iter().filter(|(holder, _)| holder.key == client.key).count() as u32
    }

    fn max_per_key(&self) -> u32 {
        self.options.max_per_key.unwrap_or(u32::MAX)
    }

    fn poll_woken_calls(&mut self) {
        let is_due = |call: &Call| call.is_polled && call.woken.0.swap(false, Ordering::Relaxed);
        for _ in 0..1000 {
            let Some(index) = self.calls.iter().position(is_due) else { return };
            let call = self.calls.remove(index);
            self.poll(call);
        }
        panic!("calls wake each other without an end");
    }

    /// Runs the executor, and checks that no permit stays free while an eligible call is waiting.
    ///
    /// This method advances the clock only if a future has been left unpolled. Otherwise, a timer
    /// could hide a lost wake-up.
    fn settle(&mut self) {
        self.poll_woken_calls();
        if self.has_neglected_a_call {
            // The bulkhead reserves permits for waiting calls, even ones that are never polled.
            // Each round advances the clock so that at least one such reservation expires.
            for _ in 0..self.calls.len() {
                if self.eligible_call().is_some() {
                    self.clock.advance(SECOND);
                    self.poll_woken_calls();
                }
            }
        }

        if let Some(client) = self.eligible_call() {
            panic!("{client:?} waits beside a free permit");
        }
    }

    /// Returns the client of a waiting call that should get a free permit under the bulkhead's
    /// documented rules, if there is one. It assumes the strictest case, in which the bulkhead
    /// treats the call's key as slow.
    fn eligible_call(&self) -> Option<Client> {
        let free = self.bulkhead.available();
        let headroom = (self.bulkhead.limit() / 5).max(1);
        let has_keyed_call = self.calls.iter().any(|call| call.client.key.is_some());

        let is_eligible = |client: &Client| {
            let held = self.held_by(*client);
            match client.key {
                None => !has_keyed_call || held < 4 * free,
                Some(_) => held < self.max_per_key() && (held == 0 || free > headroom),
            }
        };
        let clients = self.calls.iter().filter(|call| call.is_polled).map(|call| call.client);
        clients.filter(|_| free > 0).find(is_eligible)
    }

    /// Keeps releasing all permits until no call is left waiting.
    fn drain(mut self) {
        self.calls.iter_mut().for_each(|call| call.is_polled = true);
        for _ in 0..=self.calls.len() {
            self.permits.clear();
            self.settle();
        }
        self.permits.clear();

        assert!(self.calls.is_empty(), "a call never ends");
        assert_eq!(
            (self.bulkhead.available(), self.bulkhead.waiting()),
            (self.bulkhead.limit(), 0)
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(300, 10_000)))]

    #[test]
    fn no_permit_is_granted_twice_lost_or_left_idle(
        options in options(),
        steps in prop::collection::vec(step(), 0..150),
    ) {
        let mut world = World::new(options);
        for step in steps {
            world.play(step);
        }
        world.drain();
    }
}
