use smallvec::SmallVec;
use voussoir_core::Nanos;
use voussoir_core::internal::ReadClock;

use super::RuleLimiter;
use super::locks::KeyLocks;
use crate::keyed_limiter::{CountedIn, Time};
use crate::rules::decision::RuleDecision;
use crate::rules::request::RuleRequest;
use crate::rules::set::RuleMatch;

type Decisions = SmallVec<[RuleDecision; 8]>;

/// Decisions with [`RuleOrder::AllMatch`](crate::rules::RuleOrder::AllMatch).
impl<C: ReadClock> RuleLimiter<C> {
    pub(super) fn check_all<R: RuleRequest + ?Sized>(
        &self,
        locks: &KeyLocks,
        time: Time,
        request: &R,
        n: u32,
    ) -> RuleDecision {
        // Find the rules before locking, because `RuleRequest` can run code of the caller.
        let mut found: SmallVec<[RuleMatch; 8]> = SmallVec::new();
        for rule_match in self.rules.matches(request, &self.hasher) {
            if self.rules.rules()[rule_match.rule].is_shadow() {
                let _ = self.check_rule(time, rule_match, n);
            } else {
                found.push(rule_match);
            }
        }
        let decisions = locks.with(&found, || match self.preview_all(time, &found, n) {
            Ok(now) => self.count_all(now, &found, n),
            Err(denied) => Decisions::from_iter([denied]),
        });
        // Notify the observer after unlocking, because it can be slow or use this limiter.
        decisions.iter().for_each(|decision| self.notify(decision));
        let strictest = decisions.into_iter().reduce(stricter);
        strictest.unwrap_or(RuleDecision::NO_RULE)
    }

    /// Asks all rules without counting the request. Returns the time at which all of them allow it,
    /// or the strictest denial.
    fn preview_all(&self, time: Time, found: &[RuleMatch], n: u32) -> Result<Nanos, RuleDecision> {
        // Read the clock once for all rules, so that `count_all` gets the same answers.
        let mut now = match time {
            Time::Given(now) => now,
            Time::Clock => self.clock.now(),
        };
        let mut strictest: Option<RuleDecision> = None;
        for &RuleMatch { rule, key } in found {
            let limiter = &self.states[rule].limiter;
            let decision = key.map(|key| {
                let decision = limiter.peek_n_at(now, &key, n);
                if !decision.is_clock_behind() || matches!(time, Time::Given(_)) {
                    return decision;
                }
                now = limiter.recover_clock(&key);
                limiter.peek_n_at(now, &key, n)
            });
            let decision = RuleDecision { rule: Some(rule), decision };
            if !decision.is_allowed() {
                strictest = Some(strictest.map_or(decision, |other| stricter(other, decision)));
            }
        }
        strictest.map_or(Ok(now), Err)
    }

    /// Counts the request in all rules, which have just allowed it, and returns their decisions.
    ///
    /// A rule can still deny it if the key shares a state with other keys. Then, this returns the
    /// tokens of the other rules and only that denial.
    fn count_all(&self, now: Nanos, found: &[RuleMatch], n: u32) -> Decisions {
        let mut counted: SmallVec<[(usize, u64, CountedIn); 8]> = SmallVec::new();
        let mut decisions = Decisions::new();
        for &RuleMatch { rule, key } in found {
            let Some(key) = key else { continue };
            let mut counted_in = CountedIn::Key;
            let limiter = &self.states[rule].limiter;
            let decision = limiter.decide(Time::Given(now), &key, n, &mut counted_in);
            let is_allowed = decision.is_allowed();
            let decision = RuleDecision { rule: Some(rule), decision: Some(decision) };
            if !is_allowed {
                for (rule, key, counted_in) in counted {
                    self.states[rule].limiter.refund_at(now, &key, n, counted_in);
                }
                return Decisions::from_iter([decision]);
            }
            counted.push((rule, key, counted_in));
            decisions.push(decision);
        }
        decisions
    }
}

fn stricter(one: RuleDecision, other: RuleDecision) -> RuleDecision {
    if other.is_stricter_than(&one) { other } else { one }
}
