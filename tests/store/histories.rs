//! The store keeps its promise in random histories, and breaks it if it leaves out a step or rule.

use voussoir::hashring::RingLayout;

use crate::mistake::Mistake;
use crate::seeds;
use crate::switch::Step;
use crate::troubles::OldRequests::{self, AreAwaited, AreRejected};
use crate::troubles::{Counts, Setup, play};

#[test]
fn no_write_is_missed_if_each_step_waits_for_the_requests_in_progress() {
    assert_no_write_is_missed(AreAwaited, RingLayout::Absolute, 100);
}

#[test]
fn no_write_is_missed_if_servers_reject_old_ring_versions() {
    assert_no_write_is_missed(AreRejected, RingLayout::Absolute, 100);
}

/// With this layout, keys also move between nodes that have not changed.
#[test]
#[cfg(feature = "ketama")]
fn no_write_is_missed_with_ketama() {
    assert_no_write_is_missed(AreRejected, RingLayout::Ketama, 10);
}

#[test]
fn each_mistake_in_the_steps_misses_writes() {
    for mistake in [
        Mistake::Skips(Step::UseBothRings),
        Mistake::Skips(Step::Copy),
        Mistake::Skips(Step::UseNewRing),
        Mistake::ClearsAfterStep1,
        Mistake::ReadsOnlyTheOldRing,
        Mistake::CopiesFromAnotherReplica,
        Mistake::CopyOverwrites,
        Mistake::ReleasesDuringTheCopy,
        Mistake::AddsANodeDuringTheCopy,
    ] {
        assert_a_write_is_missed(AreAwaited, mistake);
    }
}

#[test]
fn old_requests_miss_writes_if_they_are_neither_awaited_nor_rejected() {
    assert_a_write_is_missed(AreAwaited, Mistake::IgnoresRequestsInProgress);
    assert_a_write_is_missed(AreRejected, Mistake::AcceptsOldRingVersions);
}

#[test]
fn a_rejected_client_misses_writes_if_it_keeps_its_plan() {
    assert_a_write_is_missed(AreRejected, Mistake::RepeatsOnlyTheRejectedRequest);
}

#[test]
fn each_mistake_after_a_failure_misses_writes() {
    for mistake in [
        Mistake::RemovesALostNodeAtOnce,
        Mistake::ReplacesALostNodeFromOneSource,
        Mistake::AnswersAfterLosingData,
        Mistake::RetryTrustsEarlierCopies,
    ] {
        assert_a_write_is_missed(AreAwaited, mistake);
    }
}

fn assert_no_write_is_missed(old_requests: OldRequests, layout: RingLayout, histories: usize) {
    let setup = Setup { old_requests, layout, mistake: None };
    let seeds = seeds(histories);
    let histories = seeds.len();

    let mut counts = Counts::default();
    for seed in seeds {
        if let Err(missed) = play(setup, seed, &mut counts) {
            panic!("seed {seed}: {missed}");
        }
    }

    println!("{histories} histories: {counts:?}");
    assert!(counts.reads >= 500 * histories);
    assert!(counts.acknowledged_writes >= 40 * histories);
    assert!(counts.finished_switches >= histories);
    assert!(counts.canceled_switches >= histories);
    assert!(counts.lost_disks >= histories);
}

fn assert_a_write_is_missed(old_requests: OldRequests, mistake: Mistake) {
    let setup = Setup { old_requests, layout: RingLayout::Absolute, mistake: Some(mistake) };

    let first = seeds(500).position(|seed| play(setup, seed, &mut Counts::default()).is_err());
    let first = first.unwrap_or_else(|| panic!("no history shows the harm of {mistake:?}"));
    println!("{mistake:?} misses a write in history {first}");
}
