//! The order of the callers that wait for a policy's rate limit, without locks and clocks.
//!
//! This is self-clocked fair queueing (Golestani, 1994). Each client has a FIFO queue, called its
//! *lane*, and only the request at the front of a lane has a turn:
//!
//! ```text
//! finish = max(finish of the lane's last served request, virtual time at arrival) + cost
//! ```
//!
//! The lowest `finish` goes first, and the virtual time is the highest one that has been served.
//! Because a request that leaves unserved appears nowhere in this rule, it costs its client
//! nothing. And because no lane is ever ahead of the virtual time, empty lanes can be forgotten.
//!
//! Deficit round robin and start-time fair queueing would let a lane keep its turn until it is
//! served. But if other processes share the limiter, an expensive request may never fit, and a lane
//! of such requests would block all others forever. Here, each request counts from its own arrival.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct FairQueue {
    lanes: BTreeMap<LaneId, Lane>,
    /// The `front` of each lane.
    turns: BTreeSet<Turn>,
    /// The virtual time of each priority.
    virtual_times: BTreeMap<u8, u64>,
}

/// The identity of a waiting caller. The callers of a lane sort together, the oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) lane: LaneId,
    pub(super) arrival: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LaneId {
    pub(super) priority: u8,
    pub(super) client: u64,
}

#[derive(Debug)]
struct Lane {
    front: Turn,
    /// The other requests, by arrival.
    backlog: BTreeMap<u64, Request>,
}

/// When a request is served. Turns are compared field by field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    priority: u8,
    finish: u64,
    /// The `finish` of the lane's last served request, or 0. If arrival alone broke ties, a quiet
    /// client would always lose them to the clients with a backlog, whose requests are older.
    last_finish: u64,
    request: Request,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Request {
    arrival: u64,
    lane: LaneId,
    cost: u32,
    /// The virtual time at arrival.
    joined_at: u64,
}

impl FairQueue {
    /// Adds a caller. No other caller becomes first because of this, so nobody needs to be woken.
    ///
    /// A caller `is_back` if it was removed because it was not polled when its turn came. It counts
    /// as having waited for one turn already, because it could otherwise miss every turn.
    pub(super) fn join(&mut self, Place { lane, arrival }: Place, cost: u32, is_back: bool) {
        let now = self.virtual_times.get(&lane.priority).copied().unwrap_or(0);
        let joined_at = if is_back { now.saturating_sub(cost.into()) } else { now };
        let mut request = Request { arrival, lane, cost, joined_at };

        match self.lanes.entry(lane) {
            Entry::Vacant(entry) => {
                let front = request.turn_after(0);
                entry.insert(Lane { front, backlog: BTreeMap::new() });
                self.turns.insert(front);
            }
            Entry::Occupied(mut entry) => {
                let Lane { front, backlog } = entry.get_mut();
                // A caller that is back can be the oldest, and then takes over its lane's turn.
                if arrival < front.request.arrival {
                    self.turns.remove(front);
                    std::mem::swap(&mut front.request, &mut request);
                    self.turns.insert(*front);
                }
                backlog.insert(request.arrival, request);
            }
        }
    }

    /// Removes a caller, and charges its lane if it was served. A served caller need not be at the
    /// front, because several callers can ask the limiter concurrently.
    pub(super) fn leave(&mut self, place: Place, is_served: bool) {
        let Entry::Occupied(mut entry) = self.lanes.entry(place.lane) else { return };
        let Lane { front, backlog } = entry.get_mut();

        let (request, next) = if front.place() == place {
            (front.request, backlog.pop_first().map(|(_, next)| next))
        } else {
            let Some(request) = backlog.remove(&place.arrival) else { return };
            (request, Some(front.request))
        };

        let mut last_finish = front.last_finish;
        if is_served {
            last_finish = request.turn_after(last_finish).finish;
            let virtual_time = self.virtual_times.entry(place.lane.priority).or_default();
            *virtual_time = last_finish.max(*virtual_time);
        }

        self.turns.remove(front);
        if let Some(next) = next {
            *front = next.turn_after(last_finish);
            self.turns.insert(*front);
        } else {
            entry.remove();
        }
    }

    pub(super) fn lane_count(&self) -> usize {
        self.lanes.len()
    }

    pub(super) fn first(&self) -> Option<Place> {
        self.turns.first().map(Turn::place)
    }

    /// Returns the callers in the order in which they will be served, unless any join or give up.
    pub(super) fn order(&self) -> impl Iterator<Item = Place> {
        let mut fronts = self.turns.iter();
        let mut candidates = BTreeMap::new();

        // Merge the lanes. The nth caller is in one of the first n lanes, so add one in each step.
        std::iter::from_fn(move || {
            if let Some(front) = fronts.next() {
                candidates.insert(*front, self.lanes[&front.request.lane].backlog.values());
            }

            let (turn, mut backlog) = candidates.pop_first()?;
            if let Some(next) = backlog.next() {
                candidates.insert(next.turn_after(turn.finish), backlog);
            }
            Some(turn.place())
        })
    }
}

impl LaneId {
    pub(super) const MIN: Self = Self { priority: 0, client: 0 };
    pub(super) const MAX: Self = Self { priority: u8::MAX, client: u64::MAX };
}

impl Turn {
    fn place(&self) -> Place {
        Place { lane: self.request.lane, arrival: self.request.arrival }
    }
}

impl Request {
    fn turn_after(self, last_finish: u64) -> Turn {
        let finish = last_finish.max(self.joined_at).saturating_add(self.cost.into());
        Turn { priority: self.lane.priority, finish, last_finish, request: self }
    }
}

#[cfg(test)]
mod tests {
    use voussoir_core::internal::Random;

    use super::*;

    #[test]
    fn callers_are_served_in_the_predicted_order() {
        for seed in 0..200 {
            let mut random = Random::seeded(seed);
            let mut queue = FairQueue::default();
            let mut waiting = Vec::new();

            for arrival in 0..60 {
                let lane = LaneId { priority: random.below(2) as u8, client: random.below_u64(5) };
                queue.join(Place { lane, arrival }, 1 + random.below(4), false);
                waiting.push(Place { lane, arrival });

                if random.below(2) == 0 {
                    let index = random.below(waiting.len() as u32) as usize;
                    queue.leave(waiting.swap_remove(index), random.below(2) == 0);
                }
            }

            let order: Vec<_> = queue.order().collect();
            assert_eq!(order.len(), waiting.len(), "seed {seed}");
            for place in order {
                assert_eq!(queue.first(), Some(place), "seed {seed}");
                queue.leave(place, true);
            }
            assert!(queue.lanes.is_empty() && queue.turns.is_empty(), "seed {seed}");
        }
    }
}
