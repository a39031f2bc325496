//! The circuit breaker against a model that remembers every call. Times are whole seconds.

use proptest::prelude::*;
use voussoir_breaker::BreakerState::{Closed, HalfOpen, Open};
use voussoir_breaker::{Backoff, BreakerState, CircuitBreaker, ManualClock, Outcome};

use crate::common::{SECOND, sized};

#[derive(Default)]
struct Model {
    /// The options `consecutive_failures`, `min_calls`, and `half_open_calls`. The failure rate is 0.5.
    options: [usize; 3],
    now: u32,
    /// The end of each call in this state, and whether it failed.
    ended: Vec<(u32, bool)>,
    /// The calls that were admitted since the last opening.
    counting: Vec<usize>,
    /// The times of the openings since the breaker was closed.
    openings: Vec<u32>,
    /// The start of the current half-open round, and its calls.
    round: Option<(u32, Vec<usize>)>,
    largest_round: usize,
}

impl Model {
    fn state(&self) -> BreakerState {
        match self.round {
            Some(_) => HalfOpen,
            None if self.openings.is_empty() => Closed,
            None => Open,
        }
    }

    /// Admits a call, or returns the time to wait.
    fn admit(&mut self, id: usize) -> Result<(), u32> {
        if let Some(opened) = self.openings.last() {
            let until = match &self.round {
                None => opened + (1 << self.openings.len().min(3)),
                Some((start, _)) => start + 5,
            };
            match &mut self.round {
                _ if self.now >= until => {
                    let last = self.round.replace((self.now, vec![id]));
                    self.largest_round =
                        last.map_or(0, |(_, calls)| calls.len().max(self.largest_round));
                }
                Some((_, calls)) if calls.len() < self.options[2].max(2 * self.largest_round) => {
                    calls.push(id);
                }
                _ => return Err(until - self.now),
            }
        }
        self.counting.push(id);
        Ok(())
    }

    fn finish(&mut self, id: usize, outcome: Outcome) {
        if !self.counting.contains(&id) {
            return;
        }
        if matches!(outcome, Outcome::Refused | Outcome::Ignored) {
            return self.round.iter_mut().for_each(|(_, calls)| calls.retain(|call| *call != id));
        }
        self.ended.push((self.now, outcome != Outcome::Success));
        let [consecutive, min_calls, half_open_calls] = self.options;
        let recent =
            self.ended.iter().filter(|(end, _)| self.round.is_some() || end + 10 > self.now);
        let (calls, failures) = (recent.clone().count(), recent.filter(|call| call.1).count());
        let in_a_row = self.ended.iter().rev().take_while(|call| call.1).count();
        let opens = match self.round {
            Some(_) => 2 * failures >= half_open_calls,
            None => {
                in_a_row >= consecutive
                    || (in_a_row > 0 && calls >= min_calls && 2 * failures >= calls)
            }
        };
        if opens {
            self.openings.push(self.now);
            (self.round, self.ended, self.counting) = Default::default();
        } else if self.round.is_some() && 2 * (calls - failures) > half_open_calls {
            (self.round, self.ended, self.openings) = Default::default();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sized(300, 10_000) as u32))]

    #[test]
    fn breakers_behave_like_the_model(
        options in [1..7_usize, 1..9_usize, 1..6_usize],
        steps in prop::collection::vec((0..8, 0..100_usize), 0..300),
    ) {
        use Outcome::{Failure, Ignored, Refused, Success, TimedOut};

        let clock = ManualClock::new();
        let breaker = CircuitBreaker::builder()
            .consecutive_failures(options[0] as u32)
            .min_calls(options[1] as u32)
            .half_open_calls(options[2] as u32)
            .open_for(Backoff::exponential(2 * SECOND).cap(8 * SECOND));
        let breaker = breaker.clock(&clock).build().unwrap();
        let (mut model, mut running) = (Model { options, ..Model::default() }, Vec::new());
        for (id, (kind, number)) in steps.into_iter().enumerate() {
            if kind == 0 {
                model.now += number as u32 % 6;
                clock.advance(number as u32 % 6 * SECOND);
            } else if kind < 5 || running.is_empty() {
                let expected = model.admit(id).map_err(|wait| Some(wait * SECOND));
                prop_assert_eq!(breaker.would_admit(), expected.is_ok());
                let admitted = breaker.try_acquire().map(|permit| running.push((id, permit)));
                prop_assert_eq!(admitted.map_err(|open| open.retry_after()), expected);
            } else {
                let (id, permit) = running.remove(number % running.len());
                let outcome = [Success, Success, Success, Failure, TimedOut, Refused, Ignored][number % 7];
                permit.finish(outcome);
                model.finish(id, outcome);
            }
            prop_assert_eq!(breaker.state(), model.state());
        }
    }
}
