use core::time::Duration;

use crossbeam_utils::CachePadded;
use voussoir_core::internal::ReadClock;
use voussoir_core::{Nanos, Sleep, WallClock};

use super::rules::Rules;
use super::sync::{AtomicU64, Ordering};
use super::waiting::Waiting;
use crate::lease::LeaseId;
use crate::{Layout, LeaseError, NextError, SnowflakeId, WorkerLease};

/// A lock-free generator of unique, increasing ids.
///
/// Create **one generator per worker id** and keep it in an `Arc` or a `static` for as long as the
/// process runs. Two generators with the same worker make the same ids. So does a new generator for
/// each call, which is a common mistake
/// ([nodejs-snowflake#19](https://github.com/utkarsh-pro/nodejs-snowflake/issues/19)).
///
/// Each call takes constant time, allocates nothing, and costs one reading of the clock and one
/// atomic operation.
///
/// ```
/// use voussoir_idgen::{Layout, Snowflake};
///
/// let ids = Snowflake::builder(Layout::TWITTER).worker(7).build()?;
/// let (first, second) = (ids.next()?, ids.next()?);
/// assert!(first < second);
/// assert_eq!(Layout::TWITTER.parts(first).worker, 7);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Snowflake<C = WallClock> {
    /// The first free state; see [`Rules`]. Padded, because each id changes it: the other fields then stay in the
    /// caches of all processors.
    free: CachePadded<AtomicU64>,
    /// The nanosecond at which the current step begins.
    step_start: AtomicU64,
    /// The first state that is not allowed in the current step.
    step_limit: AtomicU64,
    /// The first state out of bounds: the end of the layout or of the lease.
    end: AtomicU64,
    rules: Rules,
    lease: Option<LeaseId>,
    clock: C,
}

/// While a step has more free ids than this, a thread takes one first and compares it with the limit
/// afterwards. It is beyond the limit only if the thread was interrupted while others took the rest.
const MARGIN: u64 = if cfg!(voussoir_loom) { 1 } else { 1 << 16 };

impl<C> Snowflake<C> {
    pub(crate) fn new(rules: Rules, free: u64, end: u64, lease: Option<LeaseId>, clock: C) -> Self {
        Self {
            free: CachePadded::new(AtomicU64::new(free)),
            step_start: AtomicU64::new(0),
            step_limit: AtomicU64::new(0),
            end: AtomicU64::new(end),
            rules,
            lease,
            clock,
        }
    }

    /// Returns the next id at `now`, which is the time since 1970. Never waits.
    ///
    /// # Errors
    ///
    /// See [`NextError`].
    #[inline]
    pub fn next_at(&self, now: Nanos) -> Result<SnowflakeId, NextError> {
        self.claim(|| now).map(|state| self.rules.shape.id(state))
    }

    /// Returns the first time that no id made so far carries.
    ///
    /// Store it when the generator is no longer used. While ids are still being made, store
    /// [`high_water_in`](Self::high_water_in) instead. To release a lease, use
    /// [`close`](Self::close).
    pub fn high_water(&self) -> Nanos {
        self.rules.high_water(self.free.load(Ordering::Acquire))
    }

    /// Ends the generator and returns its [`high_water`](Self::high_water), even if other threads
    /// make ids at this moment. Another holder can use the worker from that time on.
    ///
    /// Later calls fail as if the lease, or else the layout, had ended.
    pub fn close(&self) -> Nanos {
        self.rules.high_water(self.free.swap(self.rules.end(), Ordering::AcqRel))
    }

    /// Returns the layout of the ids.
    pub const fn layout(&self) -> Layout {
        self.rules.layout
    }

    /// Makes ids until the end of a renewed lease.
    ///
    /// # Errors
    ///
    /// Returns [`LeaseError::Mismatch`] if the generator was built with the lease of another worker
    /// or holder. Build a new generator for a new lease.
    pub fn extend_lease(&self, renewed: &WorkerLease) -> Result<(), LeaseError> {
        if self.lease != Some(renewed.id()) {
            let LeaseId { worker, fence } = renewed.id();
            return Err(LeaseError::Mismatch { worker, fence });
        }
        self.end.fetch_max(self.rules.state_until(renewed.until()), Ordering::AcqRel);
        Ok(())
    }

    /// Reserves an id and returns its state.
    #[inline]
    fn claim(&self, now: impl Fn() -> Nanos) -> Result<u64, NextError> {
        let time = now();
        // The fast path, for all but the first id of a step. It only compares, because the
        // processor finishes all calculations before an atomic operation: 4 ns per id instead of 6.
        // `enter_step` writes these three in the opposite order, so `free` is in the step or later,
        // and the limit is not that of a later step.
        let limit = self.step_limit.load(Ordering::Acquire);
        let start = self.step_start.load(Ordering::Acquire);
        let free = self.free.load(Ordering::Acquire);
        if free < limit && self.rules.is_in_step(time, start) {
            if limit - free > MARGIN {
                // Unlike `exchange`, this does not fail if another thread takes an id meanwhile.
                let state = self.free.fetch_add(1, Ordering::AcqRel);
                if state < limit {
                    return Ok(state);
                }
                // This id is beyond the limit and is lost: a gap, but never a duplicate.
            } else if self.exchange(free, free + 1).is_ok() {
                return Ok(free);
            }
        }
        self.claim_slow(time, now)
    }

    #[inline(never)]
    fn claim_slow(&self, mut time: Nanos, now: impl Fn() -> Nanos) -> Result<u64, NextError> {
        let mut free = self.free.load(Ordering::Acquire);
        // Trust a refusal only if the clock was read after the state. Otherwise, a thread that was
        // preempted in between sees later ids and reports a clock that was set back.
        let mut time_is_later = false;
        loop {
            let end = self.end.load(Ordering::Acquire);
            match self.rules.claim(free, end, time) {
                Ok(state) => match self.exchange(free, state + 1) {
                    Ok(_) => {
                        self.enter_step(time, end);
                        return Ok(state);
                    }
                    Err(changed) => (free, time_is_later) = (changed, false),
                },
                Err(refused) if time_is_later => return Err(refused),
                Err(_) => (time, time_is_later) = (now(), true),
            }
        }
    }

    /// Prepares the fast path for the step that contains `now`, after `free` has reached it.
    fn enter_step(&self, now: Nanos, end: u64) {
        if let Some((start, limit)) = self.rules.step_at(now, end)
            && (start > self.step_start.load(Ordering::Relaxed)
                || limit > self.step_limit.load(Ordering::Relaxed))
        {
            self.step_start.fetch_max(start, Ordering::AcqRel);
            self.step_limit.fetch_max(limit, Ordering::AcqRel);
        }
    }

    #[inline]
    fn exchange(&self, free: u64, next: u64) -> Result<u64, u64> {
        self.free.compare_exchange(free, next, Ordering::AcqRel, Ordering::Acquire)
    }
}

impl<C: ReadClock> Snowflake<C> {
    /// Returns the next id. With [`ClockPolicy::Wait`](crate::ClockPolicy::Wait), which is the
    /// default, it may block the thread.
    ///
    /// # Errors
    ///
    /// See [`NextError`].
    #[inline]
    pub fn next(&self) -> Result<SnowflakeId, NextError> {
        let state = self.claim(|| self.clock.now()).or_else(|refused| self.block(refused));
        state.map(|state| self.rules.shape.id(state))
    }

    /// Like [`next`](Self::next), but sleeps instead of blocking the thread. Dropping the future
    /// uses no id.
    ///
    /// ```
    /// use voussoir_idgen::{Layout, Snowflake};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let ids = Snowflake::builder(Layout::TWITTER).worker(7).build()?;
    /// let id = ids.next_async(tokio::time::sleep).await?;
    /// # assert!(id < ids.next()?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`NextError`].
    pub async fn next_async(&self, sleep: impl Sleep) -> Result<SnowflakeId, NextError> {
        let mut waiting = Waiting::new(&self.rules);
        loop {
            match self.claim(|| self.clock.now()) {
                Ok(state) => return Ok(self.rules.shape.id(state)),
                Err(refused) => sleep.sleep(waiting.pause(refused)?).await,
            }
        }
    }

    /// Returns the first time that no id carries that is made within the next `span`.
    ///
    /// Store this mark before the span begins, and pass it to
    /// [`resume_from`](crate::SnowflakeBuilder::resume_from) after a restart. Then ids stay unique
    /// even if the clock is set back while the process is down.
    ///
    /// The mark includes ids that may be borrowed, but not a clock that jumps ahead during the
    /// span. A [`WorkerLease`] also protects against that.
    ///
    /// ```
    /// use std::time::Duration;
    /// use voussoir_idgen::{Layout, Snowflake};
    ///
    /// let ids = Snowflake::builder(Layout::TWITTER).worker(7).build()?;
    /// // Store a mark for two seconds every second, so that the next one may be late.
    /// let mark = ids.high_water_in(Duration::from_secs(2));
    /// let last = ids.next()?;
    ///
    /// let resumed = Snowflake::builder(Layout::TWITTER).worker(7).resume_from(mark).build()?;
    /// assert!(resumed.next().is_err(), "the clock has not reached the mark");
    /// assert!(resumed.next_at(mark)? > last);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn high_water_in(&self, span: Duration) -> Nanos {
        let end = self.clock.now().saturating_add(span);
        self.high_water().max(self.rules.high_water_at(end))
    }

    #[cfg(feature = "std")]
    #[cold]
    fn block(&self, mut refused: NextError) -> Result<u64, NextError> {
        let mut waiting = Waiting::new(&self.rules);
        loop {
            std::thread::sleep(waiting.pause(refused)?);
            match self.claim(|| self.clock.now()) {
                Ok(state) => return Ok(state),
                Err(again) => refused = again,
            }
        }
    }

    /// Returns the error: without `std` there is no way to block a thread.
    #[cfg(not(feature = "std"))]
    fn block(&self, refused: NextError) -> Result<u64, NextError> {
        Err(refused)
    }
}

#[cfg(all(test, not(voussoir_loom)))]
mod tests {
    use core::sync::atomic::Ordering;

    use voussoir_core::Nanos;

    use super::Snowflake;
    use crate::Layout;

    /// The fast path used to need more than 65,536 free ids per step, so the default layout never
    /// took it.
    #[test]
    fn default_layout_takes_the_fast_path_for_all_but_the_first_id_of_a_step() {
        let ids = Snowflake::builder(Layout::TWITTER).worker(7).build().unwrap();
        let now = Nanos::from_secs(1_700_000_000);
        ids.next_at(now).unwrap();
        assert!(ids.rules.is_in_step(now, ids.step_start.load(Ordering::Relaxed)));
        let (free, limit) = (&ids.free, &ids.step_limit);
        assert_eq!(limit.load(Ordering::Relaxed) - free.load(Ordering::Relaxed), 4_095);
    }
}

#[cfg(all(test, voussoir_loom))]
mod models {
    use alloc::vec::Vec;
    use core::time::Duration;

    use loom::sync::Arc;
    use loom::thread;
    use voussoir_core::Nanos;

    use super::Snowflake;
    use crate::{ClockPolicy, Layout, SnowflakeId, WorkerLease};

    const NOW: Nanos = Nanos::from_secs(1);

    fn generator(policy: ClockPolicy) -> Arc<Snowflake> {
        let builder = Snowflake::builder(Layout::new(40, 0, 1).unwrap()).when_exhausted(policy);
        Arc::new(builder.when_clock_behind(policy).build().unwrap())
    }

    fn borrow(millis: u64) -> ClockPolicy {
        ClockPolicy::Borrow { at_most: Duration::from_millis(millis) }
    }

    /// Checks that each thread saw its ids increase and that the threads share none.
    fn check(ours: &[SnowflakeId], theirs: &[SnowflakeId]) {
        assert!(ours.is_sorted_by(|a, b| a < b) && theirs.is_sorted_by(|a, b| a < b));
        assert!(ours.iter().all(|id| !theirs.contains(id)));
    }

    /// Without a limit on preemptions, the models take many minutes.
    fn model(f: impl Fn() + Send + Sync + 'static) {
        let mut builder = loom::model::Builder::new();
        builder.preemption_bound = Some(3);
        builder.check(f);
    }

    #[test]
    fn ids_of_two_threads_are_unique_while_a_step_begins() {
        model(|| {
            let ids = generator(borrow(5));
            // Prepares the fast path.
            let first = ids.next_at(NOW).unwrap();
            let other = {
                let ids = Arc::clone(&ids);
                thread::spawn(move || [0; 2].map(|_| ids.next_at(NOW).unwrap()))
            };
            let later = NOW.saturating_add(Duration::from_millis(1));
            let ours = [NOW, NOW, later].map(|now| ids.next_at(now).unwrap());
            check(&ours, &other.join().unwrap());
            assert!(first < ours[0]);
        });
    }

    #[test]
    fn two_threads_make_exactly_the_ids_of_a_step() {
        model(|| {
            let ids = generator(ClockPolicy::Refuse);
            let make = |ids: &Snowflake| (0..2).filter(|_| ids.next_at(NOW).is_ok()).count();
            let other = {
                let ids = Arc::clone(&ids);
                thread::spawn(move || make(&ids))
            };
            assert_eq!(make(&ids) + other.join().unwrap(), 2);
        });
    }

    /// While one thread is between reading the state and taking an id, the other takes all that are
    /// left.
    #[test]
    fn interrupted_thread_gets_no_id_beyond_the_limit() {
        model(|| {
            let layout = Layout::new(40, 0, 2).unwrap();
            let builder = Snowflake::builder(layout).when_exhausted(ClockPolicy::Refuse);
            let ids = Arc::new(builder.build().unwrap());
            // Prepares the fast path.
            ids.next_at(NOW).unwrap();
            let other = {
                let ids = Arc::clone(&ids);
                thread::spawn(move || ids.next_at(NOW).ok())
            };
            let ours: Vec<_> = (0..3).filter_map(|_| ids.next_at(NOW).ok()).collect();
            let theirs: Vec<_> = other.join().unwrap().into_iter().collect();
            check(&ours, &theirs);
            assert_eq!(ours.len() + theirs.len(), 3);
            assert!(ours.iter().chain(&theirs).all(|&id| layout.time(id) == NOW));
        });
    }

    #[test]
    fn extending_a_lease_concurrently_duplicates_no_id() {
        model(|| {
            let layout = Layout::new(40, 1, 1).unwrap();
            let until = |millis| NOW.saturating_add(Duration::from_millis(millis));
            let lease = WorkerLease::new(1, 1, NOW, until(1));
            let builder = Snowflake::builder(layout).lease(&lease).when_exhausted(borrow(5));
            let ids = Arc::new(builder.build().unwrap());
            let other = {
                let ids = Arc::clone(&ids);
                thread::spawn(move || {
                    ids.extend_lease(&WorkerLease::new(1, 1, NOW, until(2))).unwrap();
                    ids.next_at(NOW).unwrap()
                })
            };
            let ours: Vec<_> = (0..2).filter_map(|_| ids.next_at(NOW).ok()).collect();
            check(&ours, &[other.join().unwrap()]);
        });
    }
}
