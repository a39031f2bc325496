use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use voussoir_core::{Nanos, Outcome};

use crate::algorithm::Algorithm;
use crate::error::UnknownBackend;
use crate::event::BalancerEvent;
use crate::handle::BackendHandle;
use crate::options::Options;
use crate::plan::{Plan, has_room_to_eject};
use crate::state::BackendState;

/// The state that the clones and the picks of a balancer share.
pub(crate) struct Shared<T> {
    pub(crate) options: Options,
    pub(crate) plan: ArcSwap<Plan<T>>,
    /// In the order in which the backends were added. This lock is held while the plan changes.
    states: Mutex<Vec<BackendState<T>>>,
}

type States<'a, T> = MutexGuard<'a, Vec<BackendState<T>>>;

impl<T> Shared<T> {
    pub(crate) fn new(options: Options, mut states: Vec<BackendState<T>>) -> Self {
        let plan = Plan::new(&mut states, &options, None, options.clock.now());
        let (plan, states) = (ArcSwap::from_pointee(plan), Mutex::new(states));
        Self { options, plan, states }
    }

    /// Replaces the plan because time has changed it. While another thread does so, the old plan is good
    /// enough.
    #[cold]
    pub(crate) fn refresh(&self, now: Nanos) {
        if let Some(states) = self.states.try_lock()
            && now >= self.plan.load().refresh_at
        {
            self.commit(states, now, Vec::new());
        }
    }

    /// Locks the states for a change, which [`commit`](Self::commit) puts into effect.
    pub(crate) fn lock(&self) -> States<'_, T> {
        self.states.lock()
    }

    /// Changes the state of one backend.
    pub(crate) fn change(
        &self,
        id: &str,
        change: impl FnOnce(&mut BackendState<T>),
    ) -> Result<(), UnknownBackend> {
        let mut states = self.lock();
        change(find(&mut states, id)?);
        self.commit(states, self.options.clock.now(), Vec::new());
        Ok(())
    }

    /// Applies the result of a health check.
    pub(crate) fn report(&self, id: &str, outcome: Outcome) -> Result<(), UnknownBackend> {
        let mut states = self.lock();
        let state = find(&mut states, id)?;
        if let Some(health) = state.health.count(outcome, self.options.health) {
            let id = state.handle.backend.shared_id();
            let event = BalancerEvent::HealthChanged { id, health };
            self.commit(states, self.options.clock.now(), [event].into());
        }
        Ok(())
    }

    /// Counts a call that ended at `now`, and whose response took `time`.
    pub(crate) fn count_call(
        &self,
        backend: &Arc<BackendHandle<T>>,
        outcome: Outcome,
        time: Duration,
        now: Nanos,
    ) {
        let mut ejection = backend.ejection.lock();
        if self.options.algorithm == Algorithm::PeakEwma {
            backend.latency.record(outcome, time, now);
        }
        let should_eject = ejection.count(outcome, time, now, &self.options.ejection);
        drop(ejection);
        if should_eject {
            self.eject(backend, now);
        }
    }

    /// Ejects a backend, unless too many are ejected already.
    #[cold]
    fn eject(&self, backend: &Arc<BackendHandle<T>>, now: Nanos) {
        let policy = &self.options.ejection;
        // Check without the lock first: a bad backend that must stay gets here with each of its calls.
        let plan = self.plan.load();
        if now < plan.refresh_at && !plan.has_room_to_eject {
            return;
        }
        drop(plan);
        let mut states = self.lock();
        let mut events = end_ejections(&mut states, now);
        let has_room = has_room_to_eject(&states, &self.options);
        let found = states.iter_mut().find(|state| Arc::ptr_eq(&state.handle, backend));
        if let Some(state) = found
            && has_room
            && state.ejected_until.is_none()
        {
            let duration = backend.ejection.lock().eject(now, policy);
            state.ejected_until = Some(now.saturating_add(duration));
            let id = backend.backend.shared_id();
            events.push(BalancerEvent::Ejected { id, duration });
        }
        if !events.is_empty() {
            self.commit(states, now, events);
        }
    }

    /// Puts the changed states into effect, releases the lock, and reports the events.
    pub(crate) fn commit(
        &self,
        mut states: States<'_, T>,
        now: Nanos,
        mut events: Vec<BalancerEvent>,
    ) {
        events.extend(end_ejections(&mut states, now));
        let previous = self.plan.load_full();
        let plan = Plan::new(&mut states, &self.options, Some(&previous), now);
        if plan.panicking != previous.panicking {
            events.push(BalancerEvent::PanicChanged { panicking: plan.panicking });
        }
        // A backend of the current plan must be open, or picks would try it again and again.
        states
            .iter()
            .filter(|state| state.is_enabled())
            .for_each(|state| state.handle.set_closed(false));
        self.plan.store(Arc::new(plan));
        states
            .iter()
            .filter(|state| !state.is_enabled())
            .for_each(|state| state.handle.set_closed(true));
        drop(states);

        // Without the lock, because observers and the destructors of removed values may use the
        // balancer.
        for event in &events {
            self.options.observer.notify(|observe| observe(event));
        }
        drop(previous);
    }
}

/// Finds a backend by its id.
pub(crate) fn find<'a, T>(
    states: &'a mut [BackendState<T>],
    id: &str,
) -> Result<&'a mut BackendState<T>, UnknownBackend> {
    let found = states.iter_mut().find(|state| state.id() == id);
    found.ok_or_else(|| UnknownBackend { id: id.to_owned() })
}

/// Ends the ejections whose time is over.
fn end_ejections<T>(states: &mut [BackendState<T>], now: Nanos) -> Vec<BalancerEvent> {
    let mut events = Vec::new();
    for state in states {
        if state.ejected_until.take_if(|until| now >= *until).is_some() {
            events.push(BalancerEvent::Returned { id: state.handle.backend.shared_id() });
        }
    }
    events
}
