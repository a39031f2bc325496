//! Generates a random policy and random `PolicyLayer` options for a test scenario.

use std::time::Duration;

use fastrand::Rng;
use voussoir_breaker::{Bulkhead, CircuitBreaker, Hedge, Policy, PolicyBuilder, Retry};
use voussoir_tower::PolicyLayer;

use super::client::Library;
use super::{CALLS, Scene};
use crate::support::one_of;

/// The policy's timeout, which only a call that hangs should reach.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Layers {
    pub(super) layer: PolicyLayer,
    pub(super) hedges: bool,
    policy: Policy,
    description: String,
}

impl Layers {
    pub(super) fn generate(scene: &Scene, random: &mut Rng) -> Self {
        let (options, hedges) = policy_options(scene, random);
        let policy = options.clone().build().unwrap();
        let holds_through_body = random.bool();
        let hedges_writes = random.u8(..3) > 0;

        let mut layer = PolicyLayer::new(policy.clone()).replay_up_to(scene.replay_up_to);
        if scene.library == Library::Tonic {
            // All gRPC calls are `POST` requests, so the test puts the HTTP method that it wants to
            // simulate at the start of the path.
            layer = layer
                .idempotent(|request| !request.uri.path().starts_with("/POST"))
                .hedge_if(|request| request.uri.path().starts_with("/GET"));
        }
        if hedges_writes {
            // Even with this option, the layer must not hedge a request that is not idempotent.
            layer = layer.hedge_if(|_| true);
        }
        if holds_through_body {
            layer = layer.hold_through_body();
        }
        if scene.has_faults() && random.bool() {
            layer = layer.body_timeout(Duration::from_millis(60));
        }

        let description = format!(
            "replay_up_to: {}, holds_through_body: {holds_through_body}, \
             hedges_writes: {hedges_writes}, {options:?}",
            scene.replay_up_to
        );
        Self { layer, hedges, policy, description }
    }

    pub(super) fn permits_in_use(&self) -> u64 {
        self.policy
            .bulkhead()
            .map_or(0, |bulkhead| (bulkhead.limit() - bulkhead.available()).into())
    }
}

impl std::fmt::Debug for Layers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.description)
    }
}

/// Returns a policy builder with random options, and whether those options include hedging.
fn policy_options(scene: &Scene, random: &mut Rng) -> (PolicyBuilder, bool) {
    let delay = Duration::from_millis(one_of(random, [1, 1, 10]));
    let retry = Retry::new(delay).max_attempts(random.u32(2..5)).budget(f64::INFINITY);
    let mut options = Policy::builder().timeout(TIMEOUT).retry(retry);

    let hedges = random.u8(..3) > 0;
    if hedges {
        let delay = Duration::from_millis(one_of(random, [2, 4, 12]));
        options = options.hedge(Hedge::new(delay).budget(1.0));
    }
    if random.bool() {
        let limit = one_of(random, [3, 8, 30]);
        // The queue has room for each call and its hedge.
        options = options.bulkhead(Bulkhead::builder(limit).queue(2 * CALLS as u32, TIMEOUT));
    }
    if random.u8(..3) == 0 {
        // Allow only one probe call while the breaker is half-open. If the probe's permit leaked,
        // the breaker could never close, and the test would fail.
        let breaker = CircuitBreaker::builder().consecutive_failures(4).half_open_calls(1);
        options = options.breaker(breaker.open_for(Duration::from_millis(8)));
    }
    if scene.has_faults() && random.bool() {
        options = options.attempt_timeout(Duration::from_millis(90));
    }
    (options, hedges)
}
