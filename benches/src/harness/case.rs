//! A case is one task that our implementation and each peer perform.
//!
//! Each implementation (a `Contestant`) contains its own loop, which is compiled for its operation.
//! The harness therefore needs only one dynamic call to run many operations. The scoreboard and the
//! criterion benches run the same timed cases.

use alloc::rc::Rc;
use core::cell::LazyCell;
use core::fmt;
use core::hint::black_box;
use core::ops::Range;
use core::time::Duration;

use super::floor::Floor;
use super::row::Unit;

/// A range of operations, in the order of the inputs.
#[derive(Clone, Copy, Debug)]
pub struct Span {
    /// The index of the first operation.
    pub first: usize,
    /// The number of operations.
    pub count: usize,
}

impl Span {
    /// Returns the indices of the operations.
    pub fn indices(self) -> Range<usize> {
        self.first..self.first + self.count
    }
}

/// One implementation, ready to perform the task of a case from any number of threads.
pub struct Contestant {
    name: String,
    run: Box<dyn Fn(Span) -> u64 + Send + Sync>,
}

impl Contestant {
    /// Creates a contestant from a function that runs all operations in a `Span`, and returns how
    /// many of them returned `true`.
    pub fn looping(
        name: impl Into<String>,
        run: impl Fn(Span) -> u64 + Send + Sync + 'static,
    ) -> Self {
        Self { name: name.into(), run: Box::new(run) }
    }

    /// Creates a contestant from a single operation.
    pub fn each(
        name: impl Into<String>,
        operation: impl Fn(usize) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self::looping(name, move |span| {
            let mut yes = 0;
            for index in span.indices() {
                yes += u64::from(black_box(operation(index)));
            }
            yes
        })
    }

    /// Creates a contestant that makes one call after the other on a tokio runtime.
    ///
    /// # Panics
    ///
    /// Panics if the runtime cannot be created.
    pub fn calling(name: &str, call: impl AsyncFn() -> bool + Send + Sync + 'static) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let runtime = runtime.expect("a runtime without I/O");
        Self::looping(name, move |span| {
            runtime.block_on(async {
                let mut successes = 0;
                for _ in span.indices() {
                    successes += u64::from(call().await);
                }
                successes
            })
        })
    }

    /// Returns the name shown in the table.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs the operations of `span`, and returns how many of them returned `true`.
    pub fn run(&self, span: Span) -> u64 {
        (self.run)(span)
    }
}

impl fmt::Debug for Contestant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Contestant").field(&self.name).finish()
    }
}

/// A task that is timed.
#[derive(Debug)]
pub struct Timed {
    /// The name of its rows.
    pub name: String,
    /// Our implementation.
    pub ours: Contestant,
    /// The other implementations.
    pub peers: Vec<Contestant>,
    /// The thread counts to run the case with, each of which gives one row.
    pub threads: &'static [usize],
    /// The answer that every operation must give. Without this check, we could time the wrong code
    /// path, for example if a limiter started to deny requests.
    pub answer: bool,
    /// A baseline, such as reading a clock, that shows roughly how fast the task could be.
    pub floor: Option<Floor>,
    /// Whether to add a row that shows the allocations per operation.
    pub allocations: bool,
    /// The minimum time for which each contestant runs in one round of measurement.
    pub min_length: Duration,
}

impl Timed {
    /// Creates a case that runs with one thread and with two. Every operation must return `true`.
    pub fn new(name: impl Into<String>, ours: Contestant, peers: Vec<Contestant>) -> Self {
        Self {
            name: name.into(),
            ours,
            peers,
            threads: &[1, 2],
            answer: true,
            floor: None,
            allocations: false,
            min_length: Duration::ZERO,
        }
    }

    /// Expects every operation to return `false`, as a rate limiter does when it denies a request.
    #[must_use]
    pub fn denied(mut self) -> Self {
        self.answer = false;
        self
    }

    /// Runs the case with one thread only.
    #[must_use]
    pub fn single(mut self) -> Self {
        self.threads = &[1];
        self
    }

    /// Sets a baseline operation, whose time is shown beside the case's rows.
    #[must_use]
    pub fn floor(mut self, floor: Floor) -> Self {
        self.floor = Some(floor);
        self
    }

    /// Adds a row for the allocations of an operation.
    #[must_use]
    pub fn allocations(mut self) -> Self {
        self.allocations = true;
        self
    }

    /// Sets the minimum time for which each contestant runs in one round of measurement. Use this
    /// for operations that a short run would not measure accurately.
    #[must_use]
    pub fn min_length(mut self, length: Duration) -> Self {
        self.min_length = length;
        self
    }

    /// Returns our contestant, followed by the peers.
    pub fn contestants(&self) -> impl Iterator<Item = &Contestant> {
        core::iter::once(&self.ours).chain(&self.peers)
    }
}

/// A figure that is computed once per run, such as memory use or how evenly a hash ring spreads its
/// keys.
#[derive(Debug)]
pub struct Computed {
    /// The name of its row.
    pub name: String,
    /// The unit of the figures.
    pub unit: Unit,
    /// Our figure.
    pub ours: Figure,
    /// The peers' figures.
    pub peers: Vec<Figure>,
}

impl Computed {
    /// Creates a case with one peer. `measure` runs once and returns both figures, ours first, so
    /// it can alternate between the two implementations while it measures.
    pub fn pair(
        name: impl Into<String>,
        unit: Unit,
        peer: &str,
        measure: impl FnOnce() -> [f64; 2] + 'static,
    ) -> Self {
        Self::try_pair(name, unit, peer, || Ok(measure()))
    }

    /// Like [`pair`](Self::pair), but `measure` can fail with a reason.
    pub fn try_pair(
        name: impl Into<String>,
        unit: Unit,
        peer: &str,
        measure: impl FnOnce() -> Result<[f64; 2], String> + 'static,
    ) -> Self {
        let figures = Rc::new(LazyCell::new(measure));
        let figure = |name: &str, index: usize| {
            let figures = Rc::clone(&figures);
            let compute = move || (**figures).clone().map(|figures| figures[index]);
            Figure { name: name.to_owned(), compute: Box::new(compute) }
        };
        Self { name: name.into(), unit, ours: figure("voussoir", 0), peers: vec![figure(peer, 1)] }
    }
}

/// A named computation of one figure.
pub struct Figure {
    /// The name shown in the table.
    pub name: String,
    /// Computes the figure, or returns the reason why it cannot be computed.
    pub compute: Box<dyn Fn() -> Result<f64, String>>,
}

impl Figure {
    /// Creates a figure from a function that computes it.
    pub fn new(name: impl Into<String>, compute: impl Fn() -> f64 + 'static) -> Self {
        Self { name: name.into(), compute: Box::new(move || Ok(compute())) }
    }

    /// Creates a figure for the memory per entry: the bytes that `build` allocates and keeps,
    /// divided by `entries`.
    pub fn memory<T>(
        name: impl Into<String>,
        entries: usize,
        build: impl Fn() -> T + 'static,
    ) -> Self {
        Self::new(name, move || {
            let mut content = None;
            let counted = allocation_counter::measure(|| content = Some(build()));
            drop(content);
            counted.bytes_current as f64 / entries as f64
        })
    }
}

impl fmt::Debug for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Figure").field(&self.name).finish()
    }
}

/// One benchmark. Cases are grouped into areas, such as `ratelimit`.
#[derive(Debug)]
pub enum Case {
    /// A task that is timed.
    Timed(Timed),
    /// A figure that is computed.
    Computed(Computed),
}

impl Case {
    /// Returns the name of the case. The names of the case's rows start with this name.
    pub fn name(&self) -> &str {
        match self {
            Self::Timed(case) => &case.name,
            Self::Computed(case) => &case.name,
        }
    }
}

impl From<Timed> for Case {
    fn from(case: Timed) -> Self {
        Self::Timed(case)
    }
}

impl From<Computed> for Case {
    fn from(case: Computed) -> Self {
        Self::Computed(case)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_figure_counts_only_bytes_that_stay_allocated() {
        let figure = Figure::memory("vec", 10, || {
            drop(vec![0_u8; 999]);
            vec![0_u64; 10]
        });
        assert!(((figure.compute)().unwrap() - 8.0).abs() < 1e-9);
    }
}
