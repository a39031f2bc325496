//! The algorithms and state machines against simple models.

use std::net::IpAddr;
use std::sync::mpsc;
use std::time::Duration;

use proptest::prelude::*;
use voussoir_balance::{
    Algorithm, Backend, Balancer, BalancerEvent, EjectionPolicy, Health, HealthPolicy, Nanos,
    Outcome, Pick,
};
use voussoir_core::ManualClock;

use crate::common::{builder, scaled, weighted};

fn cases() -> ProptestConfig {
    ProptestConfig::with_cases(scaled(256) as u32)
}

fn outcome(success: bool) -> Outcome {
    if success { Outcome::Success } else { Outcome::Failure }
}

/// A server of nginx. One that is down is skipped and keeps its current weight.
struct Peer {
    id: String,
    weight: i64,
    current: i64,
    up: bool,
}

/// Takes a turn as the commit message of nginx's algorithm describes it.
fn nginx_turn(peers: &mut [Peer]) -> Option<String> {
    let mut up: Vec<_> = peers.iter_mut().filter(|peer| peer.up).collect();
    let total: i64 = up.iter().map(|peer| peer.weight).sum();
    for peer in &mut up {
        peer.current += peer.weight;
    }
    let largest = up.iter().map(|peer| peer.current).max()?;
    let best = up.into_iter().find(|peer| peer.current == largest)?;
    best.current -= total;
    Some(best.id.clone())
}

#[derive(Clone, Debug)]
enum Step {
    Picks(u8),
    Down(usize),
    Up(usize),
    Remove(usize),
    Add(u32),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => any::<u8>().prop_map(Step::Picks),
        1 => any::<usize>().prop_map(Step::Down),
        1 => any::<usize>().prop_map(Step::Up),
        1 => any::<usize>().prop_map(Step::Remove),
        1 => (1..9_u32).prop_map(Step::Add),
    ]
}

/// Returns the backend that nginx's `ip_hash` chooses, from its description.
fn nginx_ip_hash(ip: IpAddr, weights: &[u32], up: &[bool]) -> Option<usize> {
    let octets = match ip {
        IpAddr::V4(ip) => ip.octets()[..3].to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let total: u32 = weights.iter().sum();
    let mut hash = 89_u32;
    for _attempt in 0..20 {
        for octet in &octets {
            hash = (hash * 113 + u32::from(*octet)) % 6271;
        }
        let mut left = hash % total;
        let mut peer = 0;
        while left >= weights[peer] {
            left -= weights[peer];
            peer += 1;
        }
        if up[peer] {
            return Some(peer);
        }
    }
    None
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn weighted_round_robin_has_the_order_of_nginx(
        weights in prop::collection::vec(prop_oneof![1..10_u32, Just(1_000_003)], 1..6),
        steps in prop::collection::vec(step(), 0..20),
    ) {
        let builder = Balancer::builder(Algorithm::WeightedRoundRobin).backends(weighted(&weights));
        let balancer = builder.build().expect("valid");
        let peer = |id: String, weight: u32| Peer { id, weight: weight.into(), current: 0, up: true };
        let mut peers: Vec<_> =
            (0..).zip(&weights).map(|(index, weight)| peer(index.to_string(), *weight)).collect();
        for (number, step) in (weights.len()..).zip(steps) {
            let can_lose_one = peers.iter().filter(|peer| peer.up).count() > 1;
            match step {
                Step::Picks(picks) => {
                    for _ in 0..picks {
                        let picked = balancer.pick().ok().map(|pick| pick.id().to_owned());
                        prop_assert_eq!(picked, nginx_turn(&mut peers));
                    }
                }
                Step::Up(which) => {
                    let index = which % peers.len();
                    peers[index].up = true;
                    balancer.force(&peers[index].id, None).expect("known id");
                }
                Step::Add(weight) => {
                    balancer.replace(Backend::new(number.to_string(), number).with_weight(weight));
                    peers.push(peer(number.to_string(), weight));
                }
                Step::Down(which) if can_lose_one => {
                    let index = which % peers.len();
                    peers[index].up = false;
                    balancer.force(&peers[index].id, Some(Health::Unhealthy)).expect("known id");
                }
                Step::Remove(which) if can_lose_one => {
                    let removed = peers.remove(which % peers.len());
                    balancer.remove(&removed.id).expect("known id");
                }
                Step::Down(_) | Step::Remove(_) => {}
            }
        }
    }

    #[test]
    fn ip_hash_chooses_the_backend_of_nginx(
        ip in prop_oneof![
            any::<[u8; 4]>().prop_map(IpAddr::from),
            any::<[u8; 16]>().prop_map(IpAddr::from),
        ],
        peers in prop::collection::vec((1..50_u32, any::<bool>()), 1..12),
    ) {
        let (weights, up): (Vec<_>, Vec<_>) = peers.into_iter().unzip();
        let builder = Balancer::builder(Algorithm::IpHash).backends(weighted(&weights));
        let balancer = builder.build().expect("valid");
        for (index, _) in up.iter().enumerate().filter(|(_, up)| !**up) {
            balancer.drain(&index.to_string()).expect("known id");
        }
        let pick = balancer.pick_for_ip(ip);
        if let Some(index) = nginx_ip_hash(ip, &weights, &up) {
            prop_assert_eq!(*pick.expect("one is up").value(), index);
        } else {
            prop_assert_eq!(pick.is_ok(), up.contains(&true));
        }
    }

    #[test]
    fn least_connections_picks_the_least_loaded_accepted_backend(
        algorithm in prop::sample::select(vec![
            Algorithm::LeastConnections,
            Algorithm::WeightedLeastConnections,
        ]),
        weights in prop::collection::vec(1..6_u32, 1..8),
        steps in prop::collection::vec((any::<usize>(), any::<u8>(), any::<bool>()), 0..150),
    ) {
        let builder = Balancer::builder(algorithm).backends(weighted(&weights));
        let balancer = builder.build().expect("valid");
        let mut held: Vec<Pick<usize>> = Vec::new();
        for (which, accepted, ends) in steps {
            if ends && !held.is_empty() {
                drop(held.swap_remove(which % held.len()));
                continue;
            }
            let load = |index: usize| {
                let calls = held.iter().filter(|pick| *pick.value() == index).count();
                calls as f64 / if algorithm.is_weighted() { f64::from(weights[index]) } else { 1.0 }
            };
            let is_accepted = |index: usize| accepted >> index & 1 == 1;
            let least = (0..weights.len()).filter(|index| is_accepted(*index)).map(load);
            let least = least.min_by(f64::total_cmp);
            match balancer.pick_if(|backend| is_accepted(*backend.value())) {
                Err(error) => prop_assert!(least.is_none() && error.excluded == weights.len()),
                Ok(pick) => {
                    prop_assert!(is_accepted(*pick.value()));
                    prop_assert_eq!(Some(load(*pick.value())), least);
                    held.push(pick);
                }
            }
        }
    }

    #[test]
    fn every_algorithm_finds_the_last_available_backend_and_no_other(
        algorithm in prop::sample::select(&Algorithm::ALL),
        weights in prop::collection::vec(prop_oneof![0..5_u32, Just(u32::MAX)], 0..10),
        drained in any::<u16>(),
        excluded in any::<u16>(),
        picks in 1..30_usize,
    ) {
        let balancer = Balancer::builder(algorithm).backends(weighted(&weights)).build();
        let balancer = balancer.expect("valid");
        let contains = |set: u16, index: usize| set >> index & 1 == 1;
        for index in (0..weights.len()).filter(|index| contains(drained, *index)) {
            balancer.drain(&index.to_string()).expect("known id");
        }
        let is_allowed = |index: usize| {
            !contains(drained, index) && !contains(excluded, index) && weights[index] > 0
        };
        let accepts = |backend: &Backend<usize>| !contains(excluded, *backend.value());
        let mut held = Vec::new();
        for number in 0..picks {
            let pick = if number % 2 == 0 {
                balancer.pick_if(accepts)
            } else {
                balancer.pick_for_ip_if([192, 0, 2, 1].into(), accepts)
            };
            prop_assert_eq!(pick.is_ok(), (0..weights.len()).any(is_allowed));
            if let Ok(pick) = pick {
                prop_assert!(is_allowed(*pick.value()));
                held.push(pick);
            }
        }
        let in_flight: u64 = balancer.backends().iter().map(|backend| backend.in_flight).sum();
        prop_assert_eq!(in_flight, held.len() as u64);
        drop(held);
        prop_assert!(balancer.backends().iter().all(|backend| backend.in_flight == 0));
    }

    #[test]
    fn health_follows_consecutive_checks(
        unhealthy_after in 1..5_u32,
        healthy_after in 1..5_u32,
        first_decides in any::<bool>(),
        checks in prop::collection::vec(any::<bool>(), 0..60),
    ) {
        let policy = HealthPolicy { unhealthy_after, healthy_after, first_decides };
        let balancer = builder(Algorithm::RoundRobin, 1).health(policy).build().expect("valid");
        let (mut healthy, mut contradictions) = (true, 0);
        for (index, success) in checks.into_iter().enumerate() {
            balancer.report("0", outcome(success)).expect("known id");
            contradictions = if success == healthy { 0 } else { contradictions + 1 };
            let needed = if healthy { unhealthy_after } else { healthy_after };
            if contradictions >= needed || (first_decides && index == 0 && !success) {
                healthy = !healthy;
                contradictions = 0;
            }
            prop_assert_eq!(balancer.backends()[0].health == Health::Healthy, healthy);
        }
    }

    /// The model remembers all calls, by tenths of the window. The clock can go backward.
    #[test]
    fn ejection_follows_the_recent_calls(
        calls in prop::collection::vec((-3..40_i64, any::<bool>()), 0..200),
        min_calls in 1..8_u32,
        failure_rate in prop::sample::select(vec![0.0, 0.3, 0.5, 0.9]),
    ) {
        let policy = EjectionPolicy {
            failure_rate,
            min_calls,
            window: Duration::from_millis(100),
            base_duration: Duration::from_millis(300),
            max_duration: Duration::from_secs(1),
            ..Default::default()
        };
        let (clock, (sender, durations)) = (ManualClock::new(), mpsc::channel());
        let builder = builder(Algorithm::RoundRobin, 1).observer(move |event| {
            if let BalancerEvent::Ejected { duration, .. } = event {
                sender.send(*duration).expect("the test is running");
            }
        });
        let balancer = builder.ejection(policy).clock(clock.clone()).build().expect("valid");
        // All calls begin now, so that some of them end during an ejection.
        let picks: Vec<_> = calls.iter().map(|_| balancer.pick().expect("available")).collect();
        let mut is_ejected = false;
        let (mut millis, mut latest) = (0_u64, 0);
        let mut remembered: Vec<(u64, bool)> = Vec::new();
        let (mut until, mut ejections) = (0_u64, 0_u64);
        for ((step, success), pick) in calls.into_iter().zip(picks) {
            millis = millis.saturating_add_signed(step);
            clock.set(Nanos::from_millis(millis));
            pick.finish(outcome(success));
            let ejected_for = durations.try_recv().ok();
            let expected = millis >= until && {
                latest = latest.max(millis / 10);
                remembered.push((latest, success));
                remembered.retain(|(tenth, _)| tenth + 10 > latest);
                let failures = remembered.iter().filter(|(_, success)| !success).count() as f64;
                remembered.len() >= min_calls as usize
                    && failures > failure_rate * remembered.len() as f64
            };
            prop_assert_eq!(ejected_for.is_some(), expected);
            if expected {
                ejections = ejections.saturating_sub((millis - until) / 100) + 1;
                let duration = (300 * ejections).min(1_000);
                until = millis + duration;
                remembered.clear();
                prop_assert_eq!(ejected_for, Some(Duration::from_millis(duration)));
            }
            is_ejected = (is_ejected || expected) && millis < until;
            prop_assert_eq!(balancer.backends()[0].ejected, is_ejected);
        }
    }

    #[test]
    fn pick_ordered_takes_the_first_candidate_below_its_bound(
        weights in prop::collection::vec(1..6_u32, 1..8),
        bound in prop::sample::select(vec![1.0, 1.1, 1.25, 2.0]),
        steps in prop::collection::vec((any::<usize>(), any::<bool>()), 0..150),
    ) {
        let builder = Balancer::builder(Algorithm::Random).load_bound(bound);
        let balancer = builder.backends(weighted(&weights)).build().expect("valid");
        let total: u32 = weights.iter().sum();
        let mut held: Vec<Pick<usize>> = Vec::new();
        for (key, ends) in steps {
            if ends && !held.is_empty() {
                drop(held.swap_remove(key % held.len()));
                continue;
            }
            let mut candidates: Vec<_> = (0..weights.len()).collect();
            candidates.rotate_left(key % weights.len());
            let has_room = |index: &usize| {
                let calls = held.iter().filter(|pick| pick.value() == index).count() as f64;
                let share = f64::from(weights[*index]) / f64::from(total);
                calls < (bound * (held.len() + 1) as f64 * share - 1e-9).ceil()
            };
            let expected = candidates.iter().copied().find(has_room);
            let pick = balancer.pick_ordered(candidates.iter().map(ToString::to_string));
            let pick = pick.expect("all are available");
            prop_assert_eq!(Some(*pick.value()), expected);
            held.push(pick);
        }
    }
}
