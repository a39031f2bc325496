//! The size of a rule's quorums and the failures it survives.
//!
//! If no replica occurs in two parts of a rule, the results follow from those of the parts by dynamic
//! programming over the weights. Otherwise, every set of replicas is tried.

use std::sync::Arc;

use super::{Form, QuorumRule, Threshold};
use crate::ReplicaSet;

impl QuorumRule {
    /// Returns the size of the smallest quorum, or `None` if no set of replicas is one.
    pub fn smallest(&self) -> Option<u32> {
        let tree = match &self.0 {
            Form::Count { of, need } => {
                return Some(u32::from(*need)).filter(|need| *need <= of.len());
            }
            Form::Tree(tree) => tree,
        };
        if !tree.has_disjoint_parts() {
            return self.subsets().filter(|set| self.is_met(*set)).map(ReplicaSet::len).min();
        }
        let need = tree.need as usize;
        // smallest[w] is the size of the smallest set whose weight is w.
        let mut smallest = vec![None; need + 1];
        smallest[0] = Some(0);
        for (weight, part) in &tree.parts {
            let Some(size) = part.smallest() else { continue };
            for reached in (0..=need).rev() {
                let Some(before) = smallest[reached] else { continue };
                let best = &mut smallest[(reached + *weight as usize).min(need)];
                *best = Some(best.map_or(before + size, |best: u32| best.min(before + size)));
            }
        }
        smallest[need]
    }

    /// Returns how many replicas can fail, no matter which, before the rule can no longer be met.
    ///
    /// Returns `None` if the rule can never be met.
    pub fn max_failures(&self) -> Option<u32> {
        if !self.is_met(self.replicas()) {
            return None;
        }
        // No failure breaks a rule that needs no replica.
        let breaking = self.blocking().smallest();
        Some(breaking.map_or(self.replicas().len(), |size| size - 1))
    }

    /// Returns the probability that enough replicas are up, if each is up with probability `up`,
    /// independently of the others.
    ///
    /// ```
    /// # mod voussoir { pub mod quorum { pub use voussoir_quorum::*; } }
    /// # use voussoir::quorum::Quorum;
    /// let quorum = Quorum::majority(3)?;
    /// assert!((quorum.write_rule().availability(0.99) - 0.999_702).abs() < 1e-12);
    /// # Ok::<(), voussoir::quorum::ConfigError>(())
    /// ```
    pub fn availability(&self, up: f64) -> f64 {
        let up = if up.is_nan() { 0.0 } else { up.clamp(0.0, 1.0) };
        match &self.0 {
            Form::Count { of, need } => at_least(u32::from(*need), (0..of.len()).map(|_| (1, up))),
            Form::Tree(tree) if tree.has_disjoint_parts() => {
                let parts = tree.parts.iter();
                at_least(tree.need, parts.map(|(weight, part)| (*weight, part.availability(up))))
            }
            Form::Tree(_) => {
                let all = self.replicas();
                let probability = |set: ReplicaSet| {
                    let down = (1.0 - up).powf(f64::from((all - set).len()));
                    up.powf(f64::from(set.len())) * down
                };
                self.subsets().filter(|set| self.is_met(*set)).map(probability).sum()
            }
        }
    }

    /// Returns the rule that is met by the sets whose failure breaks this rule.
    fn blocking(&self) -> Self {
        match &self.0 {
            Form::Count { of, need } => {
                Self::at_least((of.len() as u8 + 1).saturating_sub(*need), *of)
            }
            Form::Tree(tree) => {
                let parts = tree.parts.iter().map(|(weight, part)| (*weight, part.blocking()));
                let sum: u32 = tree.parts.iter().map(|(weight, _)| weight).sum();
                let tree = Threshold { need: sum - tree.need + 1, parts: parts.collect() };
                Self(Form::Tree(Arc::new(tree)))
            }
        }
    }

    /// Iterates over all sets of the rule's replicas.
    pub(super) fn subsets(&self) -> impl Iterator<Item = ReplicaSet> {
        let all = self.replicas().to_bits();
        let mut next = Some(0_u64);
        std::iter::from_fn(move || {
            let set = next?;
            // Adding 1 with the bits outside `all` set carries to the next subset of `all`.
            let following = (set | !all).wrapping_add(1) & all;
            next = (following != 0).then_some(following);
            Some(ReplicaSet::from_bits(set))
        })
    }
}

/// Returns the probability that the weights add up to `need`, given the weight and the probability of each
/// part.
fn at_least(need: u32, parts: impl Iterator<Item = (u32, f64)>) -> f64 {
    let need = need as usize;
    let mut probability = vec![0.0; need + 1];
    probability[0] = 1.0;
    for (weight, up) in parts {
        for reached in (0..=need).rev() {
            let here = probability[reached];
            probability[reached] = here * (1.0 - up);
            probability[(reached + weight as usize).min(need)] += here * up;
        }
    }
    probability[need]
}
