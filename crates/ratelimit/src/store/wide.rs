//! The keys of a plan that does not fit into [words](super::words), each with a whole [`State`].

use crate::algorithm::gcra::PreparedGcra;
use crate::algorithm::reading::Reading;
use crate::algorithm::state::{Algorithm, State};
use crate::decision::Decision;
use crate::operation::Operation;
use crate::plan::Plan;
use crate::settlement::Settlement;
use crate::store::capacity::Turn;
use crate::store::counts::Counts;

pub(crate) struct Wide {
    pub(crate) counts: Counts<State>,
    /// The only limit of the plan, if it is a token or leaky bucket with a capacity above 0.
    /// Calling it directly is faster than going through the plan.
    pub(crate) bucket: Option<PreparedGcra>,
}

impl Wide {
    /// Applies an operation to a key. Fails if the key is new and there is no space.
    #[inline(always)]
    pub(crate) fn apply(
        &mut self,
        plan: &Plan,
        hash: u64,
        operation: Operation,
        cost: u32,
        mut time: Reading<'_, impl Fn() -> u64>,
    ) -> Result<Decision, Turn> {
        let mut new_state = None;
        let state = if let Some(state) = self.counts.find(hash) {
            state
        } else {
            if self.counts.needs_exact_time() {
                time.make_exact();
            }
            new_state.insert(State::Unused)
        };

        let decision = match &self.bucket {
            Some(bucket) => operation.apply_to_bucket(bucket, state, &mut time, cost),
            None => operation.apply(plan.algorithm(), state, *time.now, cost),
        };

        if let Some(state) = new_state {
            self.insert(plan, hash, state, *time.now)?;
        }
        Ok(decision)
    }

    /// Implements `Table::settle`.
    #[inline]
    pub(crate) fn settle(
        &mut self,
        plan: &Plan,
        hash: u64,
        settlement: &Settlement<'_>,
        now: u64,
    ) -> Result<(), Turn> {
        match (self.counts.find(hash), &self.bucket) {
            (Some(state), Some(bucket)) => settlement.apply_to_bucket(&bucket.gcra, state, now),
            (Some(state), None) => settlement.apply_to_plan(plan, state, now),
            (None, _) if settlement.has_excess() || settlement.is_replaced => {
                let mut state = State::Unused;
                settlement.apply_to_plan(plan, &mut state, now);
                return self.insert(plan, hash, state, now);
            }
            (None, _) => {}
        }
        Ok(())
    }

    /// Implements `Table::raise`.
    pub(crate) fn raise(
        &mut self,
        plan: &Plan,
        hash: u64,
        used: u32,
        as_of: u64,
        now: u64,
    ) -> Result<bool, Turn> {
        let mut new_state = None;
        let state = self.counts.find(hash).unwrap_or_else(|| new_state.insert(State::Unused));

        let mut is_raised = false;
        for (limit, state) in plan.each(state) {
            is_raised |= limit.month().is_some_and(|month| month.raise(state, used, as_of, now));
        }

        if let Some(state) = new_state {
            self.insert(plan, hash, state, now)?;
        }
        Ok(is_raised)
    }

    fn insert(&mut self, plan: &Plan, hash: u64, state: State, now: u64) -> Result<(), Turn> {
        match self.bucket.map(|bucket| bucket.gcra) {
            Some(gcra) => self.counts.insert(hash, state, now, |state| gcra.is_idle(state, now)),
            None => self.counts.insert(hash, state, now, |state| plan.is_idle(state, now)),
        }
    }
}
