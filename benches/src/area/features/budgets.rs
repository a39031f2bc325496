//! Monthly budgets in memory: one call that counts against two budgets, and restoring a bill.
//!
//! The plain versions use the limiter's other methods. They do not track running calls, so a
//! concurrent call can make them miscount, and so can the end of a month.

use core::hint::black_box;
use core::sync::atomic::{AtomicU32, Ordering};
use std::time::SystemTime;

use voussoir::ratelimit::{CalendarMonth, Plan, RateLimiter, RateLimiterBuilder, Reservation};

use super::{sizes, versus};
use crate::harness::case::Case;
use crate::inputs::{Inputs, Requests, numbers};

/// A budget that denies no call.
const PLENTY: CalendarMonth = CalendarMonth::new(u32::MAX);

const PLANS: usize = 10;
const TEAMS: u64 = 100;

pub(super) fn cases(inputs: &Inputs) -> Vec<Case> {
    let mut cases = Vec::new();
    for count in sizes(inputs, 10_000) {
        cases.push(two_budgets(&Requests::zipf(numbers(count))));
        cases.push(raise(&Requests::uniform(numbers(count))));
    }
    cases
}

/// Returns a limiter with several plans, in which each of `keys` has used a token.
fn budget(keys: impl IntoIterator<Item = u64>) -> RateLimiter {
    let plans = (0..PLANS).map(|number| Plan::new(format!("plan {number}"), PLENTY));
    let limiter = RateLimiterBuilder::from_plans(plans).build().expect("valid options");
    for key in keys {
        limiter.force_consume(&key, 1);
    }
    limiter
}

/// Begins a call for every tenth key. The calls run for as long as the result lives.
fn running_calls(limiter: &RateLimiter, keys: &[u64]) -> Vec<Reservation> {
    keys.iter().step_by(10).map(|key| limiter.reserve(key, 1).expect("enough tokens")).collect()
}

/// Charges a member and their team, and gives half of the estimate back to both.
fn two_budgets(requests: &Requests<u64>) -> Case {
    let keys = requests.keys();

    let teams = budget(0..TEAMS);
    let members = budget(keys.iter().copied());
    let running = running_calls(&members, keys);
    let ours = requests.contestant("voussoir", move |member| {
        black_box(&running);
        let both = teams.reserve(&(member % TEAMS), 2).and_then(|team| team.and(&members, member));
        both.map(|both| both.settle(black_box(1))).is_ok()
    });

    let teams = budget(0..TEAMS);
    let members = budget(keys.iter().copied());
    let plain = requests.contestant("our checks and refunds", move |member| {
        let team = &(member % TEAMS);
        let is_allowed =
            teams.check_n(team, 2).is_allowed() && members.check_n(member, 2).is_allowed();
        teams.refund(team, black_box(1));
        members.refund(member, black_box(1));
        is_allowed
    });
    versus(format!("reserve in two budgets and settle, {} members", keys.len()), ours, plain)
}

/// Restores bills that are each higher than the one before, so that the counts keep rising.
fn raise(requests: &Requests<u64>) -> Case {
    let keys = requests.keys();
    let bills = || {
        let last = AtomicU32::new(2);
        move || last.fetch_add(1, Ordering::Relaxed)
    };

    let limiter = budget(keys.iter().copied());
    let running = running_calls(&limiter, keys);
    let next_bill = bills();
    let as_of = SystemTime::now();
    let ours = requests.contestant("voussoir", move |key| {
        black_box(&running);
        limiter.raise_used(key, next_bill(), as_of).is_ok()
    });

    let limiter = budget(keys.iter().copied());
    let next_bill = bills();
    let plain = requests.contestant("our peek and force_consume", move |key| {
        let used = u32::MAX - limiter.peek_n(key, 0).remaining();
        limiter.force_consume(key, next_bill().saturating_sub(used));
        true
    });
    versus(format!("raise a budget to its bill, {} keys", keys.len()), ours, plain)
}
