//! Quorum rules match a check of every set of replicas, and quorums reject rules that miss writes.

use proptest::prelude::*;
use voussoir_quorum::{ConfigError, ConsistencyLevel, Quorum, QuorumRule, ReplicaSet, WriteOp};

/// Rows and columns: a read needs a row, a write a column.
pub(crate) fn grid(rows: u8, columns: u8) -> Quorum {
    let all = |replicas: ReplicaSet| QuorumRule::at_least(replicas.len() as u8, replicas);
    let row = |row| (0..columns).map(|column| row * columns + column).collect();
    let column = |column| (0..rows).map(|row| row * columns + column).collect();
    let read = QuorumRule::any_of((0..rows).map(row).map(all)).unwrap();
    let write = QuorumRule::any_of((0..columns).map(column).map(all)).unwrap();
    Quorum::builder(rows * columns).read_rule(read).write_rule(write).build().unwrap()
}

pub(crate) fn weighted(votes: &[u32], read: u32, write: u32) -> Result<Quorum, ConfigError> {
    let parts =
        || votes.iter().zip(0..).map(|(&votes, at)| (votes, QuorumRule::at_least(1, [at].into())));
    Quorum::builder(votes.len() as u8)
        .read_rule(QuorumRule::threshold(read, parts())?)
        .write_rule(QuorumRule::threshold(write, parts())?)
        .build()
}

/// Majorities of majorities, in groups of three.
fn hierarchical(depth: u32, first: u8) -> QuorumRule {
    if depth == 1 {
        return QuorumRule::at_least(2, [first, first + 1, first + 2].into());
    }
    let size = 3_u8.pow(depth - 1);
    let parts = (0..3).map(|part| (1, hierarchical(depth - 1, first + part * size)));
    QuorumRule::threshold(2, parts).unwrap()
}

fn sets(n: u8) -> impl Iterator<Item = ReplicaSet> {
    (0..1_u64 << n).map(ReplicaSet::from_bits)
}

/// Returns the size of the smallest quorum.
fn smallest(rule: &QuorumRule) -> Option<u32> {
    sets(12).filter(|set| rule.is_met(*set)).map(ReplicaSet::len).min()
}

/// A tree of counts and votes over up to eight replicas, which may occur in several parts.
fn rule() -> impl Strategy<Value = QuorumRule> {
    let leaf = (1..3_u8, any::<u8>())
        .prop_map(|(need, of)| QuorumRule::at_least(need, ReplicaSet::from_bits(u64::from(of))));
    leaf.prop_recursive(2, 8, 3, |inner| {
        (prop::collection::vec((1..4_u32, inner), 1..4), any::<prop::sample::Index>()).prop_map(
            |(parts, need)| {
                let sum: u32 = parts.iter().map(|(weight, _)| weight).sum();
                QuorumRule::threshold(1 + need.index(sum as usize) as u32, parts).unwrap()
            },
        )
    })
}

/// Two trees whose parts share no replica.
fn disjoint() -> impl Strategy<Value = (QuorumRule, QuorumRule)> {
    let parts = || prop::collection::vec((1..4_u32, 1..3_u8), 4);
    let build = |parts: Vec<(u32, u8)>, need: prop::sample::Index| {
        let sum: u32 = parts.iter().map(|(weight, _)| weight).sum();
        let rules = parts.into_iter().zip(0..).map(|((weight, need), at)| {
            (weight, QuorumRule::at_least(need, [2 * at, 2 * at + 1].into()))
        });
        QuorumRule::threshold(1 + need.index(sum as usize) as u32, rules).unwrap()
    };
    let side = move || {
        (parts(), any::<prop::sample::Index>()).prop_map(move |(parts, need)| build(parts, need))
    };
    (side(), side())
}

fn check_availability(rule: &QuorumRule) -> Result<(), TestCaseError> {
    let enough: Vec<_> = sets(8).filter(|set| rule.is_met(*set)).collect();
    let chance = |set: &ReplicaSet| {
        0.9_f64.powf(f64::from(set.len())) * 0.1_f64.powf(f64::from(8 - set.len()))
    };
    let expected: f64 = enough.iter().map(chance).sum();
    prop_assert!((rule.availability(0.9) - expected).abs() < 1e-12);
    Ok(())
}

fn check_intersects(one: &QuorumRule, other: &QuorumRule) -> Result<(), TestCaseError> {
    let all = ReplicaSet::first(8);
    let disjoint = sets(8).any(|set| one.is_met(set) && other.is_met(all - set));
    prop_assert_eq!(one.intersects(other).unwrap(), !disjoint, "{} and {}", one, other);
    Ok(())
}

proptest! {
    #[test]
    fn availability_matches_a_check_of_every_set(any in rule(), (one, other) in disjoint()) {
        check_availability(&any)?;
        check_availability(&one)?;
        check_availability(&other)?;
    }

    #[test]
    fn rules_intersect_if_no_two_of_their_quorums_are_disjoint(
        one in rule(),
        other in rule(),
        (first, second) in disjoint(),
    ) {
        check_intersects(&one, &other)?;
        check_intersects(&first, &second)?;
        check_intersects(&one, &second)?;
    }

    #[test]
    fn another_replica_never_breaks_a_quorum(rule in rule(), set in any::<u8>(), more in any::<u8>()) {
        let set = ReplicaSet::from_bits(u64::from(set));
        let more = set | ReplicaSet::from_bits(u64::from(more));
        prop_assert!(!rule.is_met(set) || rule.is_met(more));
    }
}

#[test]
fn counts_are_accepted_if_r_plus_w_is_more_than_n() {
    for n in 1..=9 {
        for r in 0..=10 {
            for w in 0..=10 {
                let valid = (1..=n).contains(&r) && (1..=n).contains(&w);
                assert_eq!(Quorum::nrw(n, r, w).is_ok(), valid && r + w > n, "{n} {r} {w}");
                let allowed = Quorum::builder(n).read(r).write(w).reads_may_miss_writes().build();
                assert_eq!(allowed.is_ok(), valid);
                if let Ok(quorum) = allowed {
                    assert_eq!(quorum.reads_see_writes(), r + w > n);
                    assert_eq!(smallest(quorum.read_rule()), Some(r.into()));
                    assert_eq!(smallest(quorum.write_rule()), Some(w.into()));
                }
            }
        }
    }

    let valid = [0, 1, 64, 65].map(|n| Quorum::majority(n).is_ok());
    assert_eq!(valid, [false, true, true, false]);
}

#[test]
fn quorum_systems_are_as_large_as_published() {
    for (depth, replicas, size) in [(1, 3, 2), (2, 9, 4)] {
        let rule = hierarchical(depth, 0);
        assert_eq!((rule.replicas().len(), smallest(&rule)), (replicas, Some(size)));
        assert_eq!(rule.intersects(&rule), Ok(true));
    }

    let large = hierarchical(3, 0);
    assert_eq!(large.intersects(&large), Ok(true));

    let grid = grid(3, 4);
    assert_eq!((smallest(grid.read_rule()), smallest(grid.write_rule())), (Some(4), Some(3)));
    assert!(grid.reads_see_writes());

    let votes = weighted(&[2, 1, 1], 2, 3).unwrap();
    assert!(votes.read_rule().is_met([0].into()) && !votes.write_rule().is_met([1, 2].into()));
    assert!(weighted(&[2, 1, 1], 2, 2).is_err());

    let availability = Quorum::majority(5).unwrap().write_rule().availability(0.99);
    assert!((availability - 0.999_990_149_4).abs() < 1e-10);
}

/// Trying all 2^40 sets would never end.
#[test]
fn rules_with_shared_replicas_are_limited_to_20() {
    let rules = |n| [1, 2].map(|need| QuorumRule::at_least(need, ReplicaSet::first(n)));
    assert!(QuorumRule::any_of(rules(20)).is_ok());
    assert!(QuorumRule::any_of(rules(40)).is_err());
}

#[test]
fn joining_replicas_are_needed_in_addition_to_a_tree() {
    let both =
        QuorumRule::all_of([0, 1].map(|zone| QuorumRule::at_least(1, [zone].into()))).unwrap();
    let quorum = Quorum::builder(2).write_rule(both).build().unwrap();
    let write = WriteOp::new(&quorum).joining(1);
    assert!(!write.rule().is_met([0, 1].into()));
    assert!(write.rule().is_met([0, 1, 2].into()));
}

/// Zones are names, as in the other crates.
#[test]
fn levels_need_as_many_replicas_as_in_cassandra() {
    let zones = ["a", "a", "a", "b", "b", "b", "b", "b"];
    let size = |level: ConsistencyLevel| smallest(&level.read_rule(&zones, "b").unwrap());
    let sizes = [
        ConsistencyLevel::One,
        ConsistencyLevel::Two,
        ConsistencyLevel::Three,
        ConsistencyLevel::Quorum,
        ConsistencyLevel::All,
        ConsistencyLevel::LocalOne,
        ConsistencyLevel::LocalQuorum,
        ConsistencyLevel::EachQuorum,
    ];

    assert_eq!(sizes.map(size), [1, 2, 3, 5, 8, 1, 3, 5].map(Some));
    let each = ConsistencyLevel::EachQuorum.write_rule(&zones, "b").unwrap();
    assert!(!each.is_met([2, 3, 4, 5, 6, 7].into()), "a majority of all, but not in zone a");
    let local = ConsistencyLevel::LocalQuorum.read_rule(&zones, "b").unwrap();
    assert!(!local.is_met([0, 1, 2].into()), "replies from other zones do not count");

    let pair = ["a", "a"];
    assert!(ConsistencyLevel::Three.write_rule(&pair, "b").is_err());
    let remote = ["a", "a"];
    assert!(ConsistencyLevel::LocalOne.read_rule(&remote, "b").is_err());
    assert!(ConsistencyLevel::Quorum.read_rule(&[], "a").is_err());
}

/// Regression: `ANY` was accepted for reads and meant `ONE`.
#[test]
fn the_level_any_is_only_for_writes() {
    let zones = ["a", "a", "a"];
    assert!(ConsistencyLevel::Any.read_rule(&zones, "b").is_err());
    assert_eq!(smallest(&ConsistencyLevel::Any.write_rule(&zones, "b").unwrap()), Some(1));
}

#[test]
fn subsets_and_removals_match_the_members_of_a_set() {
    for set in sets(3) {
        for other in sets(3) {
            let expected = set.iter().all(|replica| other.contains(replica));
            assert_eq!(set.is_subset(other), expected, "{set} and {other}");
        }

        for replica in [0, 1, 2, 64] {
            let mut rest = set;
            assert_eq!(rest.remove(replica), set.contains(replica), "{replica} of {set}");
            assert_eq!(rest, set - ReplicaSet::one(replica));
        }
    }
}

/// Includes counts that need no replica, all of their replicas, or more than they have.
#[test]
fn counts_intersect_if_no_two_of_their_quorums_are_disjoint() {
    let all = ReplicaSet::first(3);
    let counts = || sets(3).flat_map(|of| (0..=4).map(move |need| QuorumRule::at_least(need, of)));

    for one in counts() {
        for other in counts() {
            let disjoint = sets(3).any(|set| one.is_met(set) && other.is_met(all - set));
            assert_eq!(one.intersects(&other), Ok(!disjoint), "{one} and {other}");
        }
    }
}

#[test]
fn different_parts_of_a_rule_intersect_if_they_share_a_replica() {
    let pairs = [[0, 1], [1, 2], [0, 2]].map(|pair| QuorumRule::at_least(2, pair.into()));
    let majority = QuorumRule::any_of(pairs).unwrap();
    assert_eq!(majority.intersects(&majority), Ok(true));
}

#[test]
fn rules_with_different_structures_are_compared_for_up_to_20_replicas() {
    let tree = QuorumRule::any_of([QuorumRule::at_least(1, ReplicaSet::one(0))]).unwrap();
    let all = |n| QuorumRule::at_least(n, ReplicaSet::first(n));

    assert_eq!(tree.intersects(&all(20)), Ok(true));
    assert_eq!(tree.intersects(&all(21)).unwrap_err().option(), "replicas");
}

/// Trying all 2^60 sets would never end.
#[test]
fn the_availability_of_large_zones_is_the_product_of_their_availabilities() {
    let zone = |at: u8| QuorumRule::majority((15 * at..15 * (at + 1)).collect());
    let each = QuorumRule::all_of((0..4).map(zone)).unwrap();

    // With a probability of one half, a majority of 15 replicas is as likely to be up as down.
    assert!((each.availability(0.5) - 1.0 / 16.0).abs() < 1e-12);
}

#[test]
fn a_threshold_is_between_1_and_the_sum_of_the_weights_which_is_at_most_65535() {
    let part = |replica| QuorumRule::at_least(1, ReplicaSet::one(replica));

    for (need, weights, invalid) in [
        (0, [2, 1], Some("need")),
        (1, [2, 1], None),
        (3, [2, 1], None),
        (4, [2, 1], Some("need")),
        (1, [65_534, 1], None),
        (1, [65_535, 1], Some("weights")),
        (1, [u32::MAX, 2], Some("weights")),
    ] {
        let rule = QuorumRule::threshold(need, weights.into_iter().zip((0..2).map(part)));
        assert_eq!(rule.err().map(|error| error.option()), invalid, "{need} of {weights:?}");
    }
}

#[test]
fn a_quorum_rejects_a_rule_that_counts_a_replica_it_does_not_have() {
    let rule = QuorumRule::at_least(3, ReplicaSet::first(4));
    let error = Quorum::builder(3).write_rule(rule).build().unwrap_err();
    assert_eq!(error.option(), "write");
}

#[test]
fn the_error_for_reads_that_miss_writes_says_how_many_replies_they_need() {
    let error = Quorum::nrw(5, 1, 2).unwrap_err();
    assert_eq!((error.option(), error.given()), ("read", "1"));
    assert!(error.expected().starts_with("4 to 5 "), "{error}");
}

#[test]
fn the_error_for_a_rule_with_an_unknown_replica_shows_the_rule() {
    let rule = QuorumRule::at_least(2, [0, 1, 5].into());
    let error = Quorum::builder(3).write_rule(rule).build().unwrap_err().to_string();
    assert!(error.contains("{0, 1, 5}") && error.contains("replicas 0 to 2"), "{error}");
}
