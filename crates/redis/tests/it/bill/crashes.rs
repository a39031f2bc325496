//! Processes are killed, and Redis loses writes. Two minutes and one raise later, each month equals
//! its bill.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use test_support::size;
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use voussoir_core::internal::Random;
use voussoir_core::{ManualClock, Nanos};
use voussoir_ratelimit::{CalendarMonth, Key, Plan};
use voussoir_redis::{Redis, SharedLimiter, WhenDown};

use super::faulty_proxy::FaultyProxy;
use super::service::TRAFFIC;
use super::{FALLBACKS, SEEDS_AT_ONCE, inject_faults, url_of};
use crate::deployment::{self, LOGIN, replica_of};
use crate::oracle::connect_with_clock;
use crate::server::Server;
use crate::{eventually, month_far_from_its_end};

const CALLS_PER_PROCESS: usize = 80;
const CUSTOMERS: [&str; 2] = ["ada", "bob"];

#[derive(Debug)]
struct Service {
    seed: u64,
    month: CalendarMonth,
    when_down: WhenDown,
    bills: [AtomicU32; 2],
}

impl Service {
    fn new(seed: u64) -> Arc<Self> {
        let month = month_far_from_its_end(100_000_000);
        let when_down = FALLBACKS[(seed + seed / SEEDS_AT_ONCE) as usize % FALLBACKS.len()];
        Arc::new(Self { seed, month, when_down, bills: Default::default() })
    }

    /// Runs a process on a runtime of its own, and kills it after its `lifetime`, if it has one.
    async fn run_process(self: &Arc<Self>, url: &str, seed: u64, lifetime: Option<Duration>) {
        let service = Arc::clone(self);
        let url = url.to_owned();
        let process = async move {
            let redis = Redis::connect_lazy(&url).unwrap().with_timeout(Duration::from_millis(150));
            let limiter = service.limiter(&redis);

            let mut random = Random::seeded(seed);
            let calls = (0..CALLS_PER_PROCESS).map(|_| service.call(&limiter, random.next_u64()));
            let mut calls = Box::pin(join_all(calls));

            if let Some(lifetime) = lifetime {
                _ = timeout(lifetime, &mut calls).await;
                // A killed process runs no destructors.
                std::mem::forget(calls);
            } else {
                calls.await;
                assert_eq!(limiter.flush_within(Duration::from_secs(90)).await, 0, "{service:?}");
            }
        };

        let runtime = || Builder::new_current_thread().enable_all().build().unwrap();
        spawn_blocking(move || runtime().block_on(process)).await.unwrap();
    }

    async fn call(&self, limiter: &SharedLimiter, seed: u64) {
        let mut random = Random::seeded(seed);
        let mut below = |end: usize| random.next_u64() as usize % end;
        let customer = below(CUSTOMERS.len());
        sleep(TRAFFIC * below(1_000) as u32 / 1_000).await;

        let Ok(reservation) = limiter.reserve(&self.key(customer), 8_000).await else { return };
        sleep(Duration::from_millis(below(600) as u64)).await;

        let cost = [0, 500, 500, 500, 9_000][below(5)];
        self.bills[customer].fetch_add(cost, Ordering::SeqCst);
        reservation.settle(cost).await.unwrap();
    }

    async fn assert_a_raise_restores_the_bills(&self, server: &Server) {
        let later = SystemTime::now() + Duration::from_mins(2);
        let clock = ManualClock::new();
        clock.set(Nanos::from_duration(later.duration_since(UNIX_EPOCH).unwrap()));
        let limiter = self.limiter(&connect_with_clock(server, &clock));

        for (customer, bill) in self.bills.iter().enumerate() {
            let bill = bill.load(Ordering::SeqCst);
            limiter.raise_used(&self.key(customer), bill, later).await.unwrap();

            let state = limiter.peek_n(&self.key(customer), 0).await;
            assert!(!state.is_fallback());
            assert_eq!(state.limit() - state.remaining(), bill, "{customer} in {self:?}");
        }
    }

    fn limiter(&self, redis: &Redis) -> SharedLimiter {
        let builder = SharedLimiter::builder(self.seed.to_string(), Plan::from(self.month));
        builder.when_down(self.when_down).build(redis).unwrap()
    }

    /// One customer has the month as a plan, and the other as a custom limit.
    fn key(&self, customer: usize) -> Key<'static> {
        let key = Key::new(CUSTOMERS[customer]);
        if customer == 0 { key } else { key.with_limit(self.month) }
    }
}

/// Runs one process that survives and one that is killed, behind a faulty proxy.
async fn play_with_a_kill(port: u16, seed: u64) -> Arc<Service> {
    let service = Service::new(seed);
    let proxy = FaultyProxy::start(port, seed).await;
    let url = url_of(&proxy);

    let mut random = Random::seeded(seed);
    let lifetime = TRAFFIC * (1 + random.next_u64() as u32 % 9) / 10;
    tokio::join!(
        service.run_process(&url, random.next_u64(), None),
        service.run_process(&url, random.next_u64(), Some(lifetime)),
        inject_faults(&proxy, seed, || ()),
    );

    proxy.drain().await;
    service
}

#[tokio::test]
async fn a_raise_restores_the_bill_after_kills_and_a_rollback() {
    for round in 0..size(1, 17) {
        let Some(mut server) = Server::start(&[]) else { return };
        let port = server.port();

        let mut random = Random::seeded(round);
        let mut pause = || sleep(TRAFFIC * (1 + random.next_u64() as u32 % 4) / 10);
        let rollback = async {
            pause().await;
            server.run("SAVE");
            pause().await;
            server.kill();
            server.restart();
        };

        let seeds = (0..SEEDS_AT_ONCE).map(|index| round * SEEDS_AT_ONCE + index);
        let services = join_all(seeds.map(|seed| play_with_a_kill(port, seed)));
        let (services, ()) = tokio::join!(services, rollback);
        for service in services {
            service.assert_a_raise_restores_the_bills(&server).await;
        }
    }
}

/// The old primary keeps accepting settlements for a while, and all of them are lost.
#[tokio::test]
async fn a_raise_restores_the_bill_after_a_planned_failover() {
    let Some(primary) = deployment::server(&[]) else { return };
    let replica = replica_of(&primary, &[]);
    let sentinel = deployment::sentinel(&primary, &[]);
    let url = format!("redis+sentinel://{LOGIN}127.0.0.1:{}/main", sentinel.port());

    let services = [0, 1, 2].map(Service::new);
    let traffic = join_all(services.iter().map(|it| it.run_process(&url, it.seed, None)));
    let failover = async {
        sleep(TRAFFIC / 4).await;
        sentinel.run("SENTINEL FAILOVER main");
    };
    tokio::join!(traffic, failover);

    let is_promoted = async || replica.info::<String>("role").unwrap() == "master";
    eventually("the replica is promoted", is_promoted).await;
    for service in services {
        service.assert_a_raise_restores_the_bills(&replica).await;
    }
}
