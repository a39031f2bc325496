//! Generated clients compete for a policy's cost limit. The oracle is max-min fairness: each client
//! gets what it asks for, or else as much as any other client.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use test_support::{cases, seed};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use voussoir_breaker::Policy;
use voussoir_core::internal::Random;
use voussoir_ratelimit::Limit;

use crate::common::{MS, SECOND};

#[derive(Clone, Copy, Debug)]
enum Load {
    /// Calls start at this interval.
    Regular(Duration),
    /// Calls start at random intervals with this mean.
    Irregular(Duration),
    /// This many workers each make one call after another.
    Workers(u32),
}

struct Client {
    policy: Policy,
    load: Load,
    max_cost: u32,
    /// The client cancels a call after this time, unless the policy rejects it first.
    patience: Duration,
    asked: AtomicU32,
    served: AtomicU32,
}

impl Client {
    fn generate(policy: Policy, random: &mut Random) -> Self {
        let interval = (10 + random.below(100)) * MS;
        let load = match random.below(4) {
            0 => Load::Regular(interval),
            1 => Load::Irregular(interval),
            2 => Load::Workers(1),
            _ => Load::Workers(2 + random.below(50)),
        };
        let max_cost = 1 + random.below(4);
        let patience = 700 * MS + random.up_to(600 * MS);
        Self { policy, load, max_cost, patience, asked: 0.into(), served: 0.into() }
    }

    async fn run(self: Arc<Self>, mut random: Random) {
        let mut calls = JoinSet::new();
        loop {
            calls.spawn(Arc::clone(&self).call(1 + random.below(self.max_cost)));
            match self.load {
                Load::Regular(interval) => sleep(interval).await,
                Load::Irregular(mean) => sleep(random.up_to(2 * mean)).await,
                Load::Workers(count) if calls.len() < count as usize => {}
                Load::Workers(_) => _ = calls.join_next().await,
            }
        }
    }

    async fn call(self: Arc<Self>, cost: u32) {
        self.asked.fetch_add(cost, Relaxed);
        let work = |_| ready(Ok::<_, ()>(self.served.fetch_add(cost, Relaxed)));
        _ = timeout(self.patience, self.policy.with_cost(cost).call_async(work)).await;
    }

    fn demand(&self) -> u32 {
        if matches!(self.load, Load::Workers(_)) { u32::MAX } else { self.asked.load(Relaxed) }
    }
}

#[tokio::test(start_paused = true)]
async fn each_key_gets_its_max_min_fair_share() {
    for seed in (seed()..).take(cases(20, 200)) {
        let mut random = Random::seeded(seed);
        let limit: Limit = format!("100/s burst {}", 5 + random.below(100)).parse().unwrap();
        let options = Policy::builder().no_timeout().rate_limit_max_wait(SECOND);
        let policy = options.cost_limit(limit).build().unwrap();

        let mut clients = Vec::new();
        let mut tasks = JoinSet::new();
        for key in 0..2 + random.below(5) {
            let policy = if key == 0 { policy.clone() } else { policy.for_key(&key) };
            let client = Arc::new(Client::generate(policy, &mut random));
            tasks.spawn(Arc::clone(&client).run(Random::seeded(random.next_u64())));
            clients.push(client);
        }

        sleep(3 * SECOND).await;
        for client in &clients {
            client.asked.store(0, Relaxed);
            client.served.store(0, Relaxed);
        }
        sleep(10 * SECOND).await;

        let mut tokens = 1_000;
        clients.sort_by_key(|client| client.demand());
        for (index, client) in clients.iter().enumerate() {
            let share = client.demand().min(tokens / (clients.len() - index) as u32);
            tokens -= share;

            // The margin allows for calls that are still waiting, and for gaps in irregular loads.
            let served = client.served.load(Relaxed);
            assert!(served >= share * 4 / 5, "seed {seed}, {:?}: {served} of {share}", client.load);
        }
    }
}
