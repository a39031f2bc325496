//! Plays the same random history of a monthly budget in memory and in Redis, and compares both with
//! each other and with the bill.

use std::time::{Duration, UNIX_EPOCH};

use test_support::size;
use voussoir_core::internal::Random;
use voussoir_core::{ManualClock, Nanos};
use voussoir_ratelimit::{CalendarMonth, Key, Plan, RateLimiter, Reservation};
use voussoir_redis::{Redis, SharedLimiter, SharedReservation, WhenDown};

use crate::leases::until_renewed;
use crate::oracle::connect_with_clock;
use crate::server::Server;

/// Midnight UTC on February 2, 2024.
const FEBRUARY_2: Nanos = Nanos::from_secs(1_706_832_000);
const DAY: Duration = Duration::from_hours(24);
const PATIENCE: Duration = Duration::from_mins(1);

/// A call that is running in both limiters.
struct Call {
    local: Reservation,
    shared: SharedReservation,
    estimate: u32,
    began_at: Nanos,
}

/// One customer's budget in both limiters.
struct Budget {
    name: String,
    month: CalendarMonth,
    is_custom: bool,
    clock: ManualClock,
    local: RateLimiter,
    shared: SharedLimiter,
    running: Vec<Call>,
    /// The bill after each call, oldest first.
    bills: Vec<u32>,
}

impl Budget {
    fn new(redis: &Redis, clock: &ManualClock, seed: u64) -> Self {
        let name = format!("seed-{seed}");
        let month = CalendarMonth::new(1_000).starting_on([1, 5, 15, 30, 31][seed as usize % 5]);
        let shared = SharedLimiter::builder(&name, month).when_down(WhenDown::Deny).clock(clock);
        Self {
            local: RateLimiter::builder(month).clock(clock).build().unwrap(),
            shared: shared.build(redis).unwrap(),
            name,
            month,
            is_custom: seed.is_multiple_of(2),
            clock: clock.clone(),
            running: Vec::new(),
            bills: vec![0],
        }
    }

    fn key(&self) -> Key<'static> {
        if self.is_custom { Key::new("ada").with_limit(self.month) } else { Key::new("ada") }
    }

    fn bill(&self) -> u32 {
        *self.bills.last().unwrap()
    }

    fn change_to(&mut self, month: CalendarMonth) {
        self.month = month;
        if !self.is_custom {
            self.local.reconfigure(Plan::from(month)).unwrap();
            let options = SharedLimiter::builder(&self.name, month).when_down(WhenDown::Deny);
            self.shared.reconfigure(options).unwrap();
        }
    }

    /// Starts a call, which may also count against a member's cap.
    async fn reserve(&mut self, estimate: u32, has_cap: bool) {
        let member = Key::new("member").with_limit(CalendarMonth::new(400));
        let mut local = self.local.reserve(&self.key(), estimate);
        let mut shared = self.shared.reserve(&self.key(), estimate).await;
        if has_cap {
            local = local.and_then(|team| team.and(&self.local, &member));
            if let Ok(team) = shared {
                shared = team.and(&self.shared, &member).await;
            }
        }

        match (local, shared) {
            (Ok(local), Ok(shared)) => {
                self.running.push(Call { local, shared, estimate, began_at: self.clock.now() });
            }
            (Err(_), Err(_)) => {}
            different => panic!("{}: {different:?}", self.name),
        }
    }

    /// Settles a call, or drops it if it has no cost.
    async fn end(&mut self, index: usize, cost: Option<u32>) {
        let Call { local, shared, estimate, .. } = self.running.swap_remove(index);
        if let Some(cost) = cost {
            local.settle(cost);
            shared.settle(cost).await.unwrap();
        } else {
            drop((local, shared));
        }
        assert_eq!(self.shared.flush_within(PATIENCE).await, 0);
        self.bills.push(self.bill() + cost.unwrap_or(estimate));
    }

    /// Lets `time` pass. Redis keeps a hold for 31 days, so the calls that would outlast it end now.
    async fn wait(&mut self, time: Duration) {
        let then = self.clock.now().saturating_add(time);
        let is_too_old = |call: &Call| then.saturating_duration_since(call.began_at) > 30 * DAY;
        while let Some(index) = self.running.iter().position(is_too_old) {
            self.end(index, None).await;
        }
        self.clock.advance(time);
    }

    async fn raise(&self, server: &Server, used: u32) {
        until_renewed(server, &self.clock).await;
        let as_of = UNIX_EPOCH + self.clock.now().as_duration();
        self.local.raise_used(&self.key(), used, as_of).unwrap();
        self.shared.raise_used(&self.key(), used, as_of).await.unwrap();
    }

    async fn remove(&self) {
        self.local.remove("ada");
        self.shared.remove("ada").await.unwrap();
    }

    /// Returns the limit and what is left of it, on which both limiters must agree.
    async fn usage_page(&self) -> (u32, u32) {
        let local = self.local.peek_n(&self.key(), 0);
        let shared = self.shared.peek_n(&self.key(), 0).await;
        assert_eq!(local.remaining(), shared.remaining(), "{}", self.name);
        (local.limit(), local.remaining())
    }
}

/// Plays a history. Unless it `leaves_the_bill`, only billed calls change the count.
async fn play(server: &Server, budget: &mut Budget, seed: u64, leaves_the_bill: bool) {
    let mut random = Random::seeded(seed);
    let mut below = |end: u32| random.next_u64() as u32 % end;

    for step in 0..80 {
        // Let cached denials expire.
        budget.clock.advance(Duration::from_secs(2));
        let kind = below(if leaves_the_bill { 13 } else { 8 });
        let n = below(100);
        let calls = budget.running.len() as u32;

        match kind {
            0..=2 => budget.reserve(n + 1, kind == 2).await,
            3..=5 if calls > 0 => budget.end(below(calls) as usize, (kind < 5).then_some(n)).await,
            6 => {
                let lagging_bill = budget.bills.iter().nth_back(n as usize % 4);
                budget.raise(server, *lagging_bill.unwrap_or(&0)).await;
            }
            7 => budget.change_to(CalendarMonth::new(500 + 20 * n).starting_on(budget.month.day())),
            8 => budget.remove().await,
            9 => budget.raise(server, 15 * n).await,
            10 => {
                budget.local.refund(&budget.key(), n);
                budget.shared.refund(&budget.key(), n).await.unwrap();
            }
            11 => {
                _ = budget.local.check_n(&budget.key(), n);
                _ = budget.shared.check_n(&budget.key(), n).await;
            }
            12 => budget.wait(Duration::from_hours(u64::from(5 * n))).await,
            _ => {}
        }

        let (limit, remaining) = budget.usage_page().await;
        if !leaves_the_bill {
            let estimates: u32 = budget.running.iter().map(|call| call.estimate).sum();
            let expected = limit.saturating_sub(budget.bill() + estimates);
            assert_eq!(remaining, expected, "seed {seed}, step {step}");
        }
    }

    // The next history sets the clock back.
    budget.running.clear();
    assert_eq!(budget.shared.flush_within(PATIENCE).await, 0);
}

#[tokio::test]
async fn a_budget_is_the_same_in_memory_in_redis_and_on_the_bill() {
    let Some(server) = Server::start(&[]) else { return };
    let clock = ManualClock::new();
    let redis = connect_with_clock(&server, &clock);

    for seed in 0..size(12, 300) {
        clock.set(FEBRUARY_2);
        play(&server, &mut Budget::new(&redis, &clock, seed), seed, seed % 3 > 0).await;
    }
}
