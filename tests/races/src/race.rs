//! Runs a few threads that perform random operations ("steps") on some shared state (a "scene"),
//! and checks the result.

use std::cell::RefCell;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use parking_lot::thread;
use voussoir_core::internal::Random;

use crate::scheduler::{self, explore};

thread_local! {
    /// The starts and ends of the steps in this run. A thread-local works because all simulated
    /// threads run on one real thread.
    static LOG: RefCell<Vec<String>> = RefCell::default();
}

/// An operation that a thread can perform on the shared state `S`. `take` runs it, and returns the
/// result as text.
pub(crate) struct Step<S> {
    pub(crate) text: &'static str,
    pub(crate) take: fn(&S) -> String,
}

/// The steps that a thread can choose from. Each thread takes one or two of them at random.
pub(crate) type Role<S> = &'static [Step<S>];

macro_rules! role {
    (|$scene:ident: $type:ty| [$($step:expr),+ $(,)?]) => {
        &[$(crate::race::Step::<$type> {
            text: stringify!($step),
            take: |$scene| format!("{:?}", $step),
        }),+][..]
    };
}

/// A step that a thread has taken. `start` and `end` are positions in the log.
struct Call<S: 'static> {
    step: &'static Step<S>,
    result: String,
    start: usize,
    end: usize,
}

/// Runs one thread for each of `roles` on the shared state that `new` creates. Checks that all
/// threads finish, and that the state then passes `check`.
pub(crate) fn race<S: Send + Sync>(new: fn(&mut Random) -> S, roles: &[Role<S>], check: fn(&S)) {
    race_and_judge(new, roles, move |_, scene, _| check(scene));
}

/// Checks that the steps are linearizable: a single thread must be able to get the same results and
/// the same final `state` by taking the same steps, reordering only those that overlapped.
pub(crate) fn linearizable<S: Send + Sync, T: Debug + PartialEq + 'static>(
    new: fn(&mut Random) -> S,
    roles: &[Role<S>],
    state: fn(&S) -> T,
) {
    race_and_judge(new, roles, move |seed, scene, mut calls| {
        let end = state(scene);
        let explains = |order: &[Call<S>]| {
            let (scene, _) = prepare(new, seed);
            order.iter().all(|call| (call.step.take)(&scene) == call.result) && state(&scene) == end
        };

        calls.sort_by_key(|call| call.end);
        assert!(any_order(&mut calls, 0, &explains), "no order explains the results and {end:?}");
    });
}

fn race_and_judge<S: Send + Sync>(
    new: fn(&mut Random) -> S,
    roles: &[Role<S>],
    judge: impl Fn(u64, &S, Vec<Call<S>>) + Send + Sync + 'static,
) {
    let roles = roles.to_vec();
    let run = move |seed| {
        LOG.set(Vec::new());
        let (scene, mut random) = prepare(new, seed);
        let scene = Arc::new(scene);

        let mut threads = Vec::new();
        for (number, role) in roles.iter().enumerate() {
            let scene = Arc::clone(&scene);
            let steps: Vec<_> = (0..=random.below(2)).map(|_| draw(role, &mut random)).collect();
            let calls = steps.into_iter().map(move |step| call(number, step, &scene));
            threads.push(thread::spawn(|| calls.collect::<Vec<_>>()));
        }

        let calls = threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect();
        judge(seed, &scene, calls);
    };

    let result = catch_unwind(AssertUnwindSafe(|| explore(run)));
    let steps = LOG.take().join("\n");
    assert!(result.is_ok(), "with VOUSSOIR_SEED={}, this order fails:\n{steps}", scheduler::seed());
}

fn prepare<S>(new: fn(&mut Random) -> S, seed: u64) -> (S, Random) {
    Random::seed_thread(seed);
    let mut random = Random::from_entropy();
    (new(&mut random), random)
}

fn call<S>(thread: usize, step: &'static Step<S>, scene: &S) -> Call<S> {
    let start = log(format!("thread {thread}: {}", step.text));
    let result = (step.take)(scene);
    let end = log(format!("thread {thread}:     returns {result}"));
    Call { step, result, start, end }
}

fn log(line: String) -> usize {
    LOG.with_borrow_mut(|log| {
        log.push(line);
        log.len()
    })
}

/// Returns whether `test` passes for at least one order of the calls. Only calls that overlapped in
/// time may be reordered, and the first `fixed` calls keep their positions.
fn any_order<S>(calls: &mut [Call<S>], fixed: usize, test: &dyn Fn(&[Call<S>]) -> bool) -> bool {
    let Some(first_end) = calls[fixed..].iter().map(|call| call.end).min() else {
        return test(calls);
    };

    (fixed..calls.len()).any(|next| {
        calls.swap(fixed, next);
        let is_found = calls[fixed].start < first_end && any_order(calls, fixed + 1, test);
        calls.swap(fixed, next);
        is_found
    })
}

pub(crate) fn draw<'a, T>(values: &'a [T], random: &mut Random) -> &'a T {
    &values[random.below(values.len() as u32) as usize]
}
