//! Wrappers that find the top ten completions with competing data structures that have no such
//! query of their own.

use alloc::collections::BinaryHeap;
use core::cmp::Reverse;
use core::fmt;

use fst::{Automaton, IntoStreamer, Streamer};
use levenshtein_automata::{DFA, Distance, LevenshteinAutomatonBuilder, SINK_STATE};

use super::data::Weighted;

/// Collects the ten strings with the greatest weights.
#[derive(Debug, Default)]
struct Best(BinaryHeap<Reverse<(u64, String)>>);

impl Best {
    /// Offers a string to the collection, and copies it only if it is among the best ten so far.
    fn add(&mut self, weight: u64, text: &[u8]) {
        if self.0.len() == 10 {
            if self.0.peek().is_some_and(|Reverse((least, _))| weight <= *least) {
                return;
            }
            self.0.pop();
        }
        self.0.push(Reverse((weight, String::from_utf8_lossy(text).into_owned())));
    }

    fn into_sorted(self) -> Vec<(u64, String)> {
        self.0.into_sorted_vec().into_iter().map(|Reverse(best)| best).collect()
    }
}

/// Finds the best ten strings with `prefix` in a sorted list.
pub fn sorted_top(strings: &[Weighted], prefix: &str) -> Vec<(u64, String)> {
    let first = strings.partition_point(|(text, _)| **text < *prefix);
    let mut best = Best::default();
    let found = strings[first..].iter().take_while(|(text, _)| text.starts_with(prefix));
    found.for_each(|(text, weight)| best.add(*weight, text.as_bytes()));
    best.into_sorted()
}

/// Builds an `fst::Map` from sorted strings.
///
/// # Panics
///
/// Panics if the strings are not sorted.
pub fn fst_of(strings: &[Weighted]) -> fst::Map<Vec<u8>> {
    let strings = strings.iter().map(|(text, weight)| (text, *weight));
    let mut bytes = fst::Map::from_iter(strings).expect("sorted strings").into_fst().into_inner();
    bytes.shrink_to_fit();
    fst::Map::new(bytes).expect("the bytes of a map")
}

/// Finds the best ten strings that match an automaton.
pub fn fst_top(map: &fst::Map<Vec<u8>>, automaton: impl Automaton) -> Vec<(u64, String)> {
    let mut stream = map.search(automaton).into_stream();
    let mut best = Best::default();
    while let Some((key, weight)) = stream.next() {
        best.add(weight, key);
    }
    best.into_sorted()
}

/// An automaton that matches all strings whose beginning is similar to a query.
pub struct Similar(DFA);

impl Similar {
    /// Creates the automaton for a query.
    pub fn new(builder: &LevenshteinAutomatonBuilder, query: &str) -> Self {
        Self(builder.build_prefix_dfa(query))
    }
}

impl fmt::Debug for Similar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Similar").field(&self.0.num_states()).finish()
    }
}

impl Automaton for Similar {
    type State = u32;

    fn start(&self) -> u32 {
        self.0.initial_state()
    }

    fn is_match(&self, state: &u32) -> bool {
        matches!(self.0.distance(*state), Distance::Exact(_))
    }

    fn can_match(&self, state: &u32) -> bool {
        *state != SINK_STATE
    }

    fn accept(&self, state: &u32, byte: u8) -> u32 {
        self.0.transition(*state, byte)
    }
}
