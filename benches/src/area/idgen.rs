//! Ids, compared with `ferroid`, and their text, compared with `base62` and `sqids`.

use core::hint::black_box;
use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;
use std::sync::LazyLock;
use std::thread;

use ferroid::generator::{AtomicSnowflakeGenerator, LockSnowflakeGenerator};
use ferroid::id::SnowflakeTwitterId;
use ferroid::time::{TWITTER_EPOCH, TimeSource};
use voussoir::idgen::{Base62, ClockPolicy, Layout, ShortCode, Snowflake};
use voussoir::time::{Clock, Nanos};

use super::Area;
use crate::harness::case::{Case, Contestant, Timed};
use crate::harness::floor::Floor;
use crate::inputs::{Inputs, SplitMix};

/// The area.
pub const AREA: Area = Area { name: "idgen", about: "ids, and short text for them", cases };

fn cases(_: &Inputs) -> Vec<Case> {
    let mut cases = vec![default_layout(), wide_layout(), std_clock()];
    cases.extend(base62());
    cases.extend(short_codes());
    cases.into_iter().map(Case::from).collect()
}

/// A layout with 20 bits for the sequence: a million ids per millisecond, more than any generator makes.
#[allow(missing_docs, missing_debug_implementations, reason = "the macro does not write them")]
mod wide_id {
    ferroid::define_snowflake_id!(
        WideId, u64, reserved: 1, timestamp: 41, machine_id: 2, sequence: 20
    );
}
use wide_id::WideId;

fn wide() -> Layout {
    let layout = Layout::new(41, 2, 20).expect("the bits add up to 63");
    layout.with_epoch(Nanos::from_duration(TWITTER_EPOCH))
}

const BORROW: ClockPolicy = ClockPolicy::Borrow { at_most: Duration::from_secs(1) };

/// A clock that advances by 500 ns with each reading: half of the ids that the layout of Twitter allows.
/// A generator therefore never waits, and only its own work is timed.
#[derive(Debug, Default)]
struct Steady(AtomicU64);

impl TimeSource<u64> for Steady {
    #[inline]
    fn current_millis(&self) -> u64 {
        let nanos = self.0.load(Ordering::Relaxed) + 500;
        self.0.store(nanos, Ordering::Relaxed);
        nanos / 1_000_000
    }
}

/// A clock that another thread updates every millisecond, so that reading it is one load.
#[derive(Clone, Copy, Debug)]
struct Cached;

static MILLIS: LazyLock<AtomicU64> = LazyLock::new(|| {
    thread::spawn(|| {
        loop {
            thread::sleep(Duration::from_millis(1));
            MILLIS.store(System.current_millis(), Ordering::Relaxed);
        }
    });
    AtomicU64::new(System.current_millis())
});

impl TimeSource<u64> for Cached {
    #[inline]
    fn current_millis(&self) -> u64 {
        MILLIS.load(Ordering::Relaxed)
    }
}

/// The clock of the operating system, read for each id.
#[derive(Clone, Copy, Debug)]
struct System;

impl TimeSource<u64> for System {
    fn current_millis(&self) -> u64 {
        Clock::wall().now().saturating_sub(TWITTER_EPOCH).as_nanos() / 1_000_000
    }
}

/// Returns a clock that reads the same source as the peer. No case waits for it.
fn clock(time: impl TimeSource<u64> + Send + Sync + 'static) -> Clock {
    let epoch = TWITTER_EPOCH.as_millis() as u64;
    Clock::new(move || Nanos::from_millis(epoch + time.current_millis()), |_| async {})
}

fn ours(ids: Snowflake) -> Contestant {
    Contestant::each("voussoir", move |_| ids.next().is_ok_and(|id| id.to_u64() != 0))
}

fn spin<T>(_: T) {
    core::hint::spin_loop();
}

fn twitter<T: TimeSource<u64> + Send + Sync + 'static>(time: T) -> Contestant {
    let ids = AtomicSnowflakeGenerator::<SnowflakeTwitterId, T>::new(1, time);
    Contestant::each("ferroid atomic", move |_| ids.next_id(spin).to_raw() != 0)
}

fn wide_peers<T: TimeSource<u64> + Send + Sync + 'static>(time: fn() -> T) -> Vec<Contestant> {
    let atomic = AtomicSnowflakeGenerator::<WideId, T>::new(1, time());
    let lock = LockSnowflakeGenerator::<WideId, T>::new(1, time());
    vec![
        Contestant::each("ferroid atomic", move |_| atomic.next_id(spin).to_raw() != 0),
        Contestant::each("ferroid lock", move |_| {
            lock.try_next_id(spin).is_ok_and(|id| id.to_raw() != 0)
        }),
    ]
}

/// Times the default layout and policy without waiting for the clock.
fn default_layout() -> Timed {
    let builder = Snowflake::builder(Layout::TWITTER).worker(1).clock(clock(Steady::default()));
    let ids = builder.build().expect("valid options");
    let peers = vec![twitter(Steady::default())];
    Timed::new("Twitter layout, steady clock", ours(ids), peers).single().floor(Floor::FetchAdd)
}

fn wide_layout() -> Timed {
    let builder = Snowflake::builder(wide()).worker(1).when_exhausted(BORROW);
    let ids = builder.clock(clock(Cached)).build().expect("valid options");
    let case = Timed::new("20-bit sequence, cached clock", ours(ids), wide_peers(|| Cached));
    case.floor(Floor::FetchAdd).allocations()
}

fn std_clock() -> Timed {
    let ids = Snowflake::builder(wide()).worker(1).when_exhausted(BORROW).build();
    let ids = ids.expect("valid options");
    let case = Timed::new("20-bit sequence, std clock", ours(ids), wide_peers(|| System));
    case.floor(Floor::SystemTime)
}

/// Returns random ids, most of which have 11 digits.
fn numbers() -> Vec<u64> {
    let mut random = SplitMix::new(7);
    (0..4096).map(|_| random.below(1 << 63)).collect()
}

/// Creates a contestant that performs `operation` with one input after the other.
fn over<T: Send + Sync + 'static>(
    name: &str,
    inputs: Vec<T>,
    operation: impl Fn(&T) -> bool + Send + Sync + 'static,
) -> Contestant {
    Contestant::each(name, move |index| operation(&inputs[index % inputs.len()]))
}

fn base62() -> [Timed; 2] {
    let string = Timed::new(
        "base62 encode to String",
        over("voussoir", numbers(), |&number| !black_box(Base62::encode(number)).is_empty()),
        vec![over("base62", numbers(), |&number| !black_box(base62::encode(number)).is_empty())],
    );
    let texts: Vec<String> = numbers().into_iter().map(base62::encode).collect();
    let decode = Timed::new(
        "base62 decode",
        over("voussoir", texts.clone(), |text| Base62::decode(text).is_ok()),
        vec![over("base62", texts, |text| base62::decode(text).is_ok())],
    );
    [string, decode.allocations()].map(Timed::single)
}

fn short_codes() -> [Timed; 2] {
    let codes = ShortCode::new(7, 0x5EED).expect("valid options");
    let sqids = || sqids::Sqids::builder().min_length(7).build().expect("valid options");
    let numbers: Vec<u64> = (1_000_000_000..1_000_004_096).collect();
    let texts = numbers.iter().filter_map(|&number| codes.encode(number).ok()).collect();
    let same_texts = numbers.iter().filter_map(|&number| sqids().encode(&[number]).ok()).collect();
    let (encoder, decoder) = (sqids(), sqids());
    let encode = Timed::new(
        "short code encode",
        over("voussoir", numbers.clone(), move |&number| black_box(codes.encode(number)).is_ok()),
        vec![over("sqids", numbers, move |&number| black_box(encoder.encode(&[number])).is_ok())],
    );
    let decode = Timed::new(
        "short code decode",
        over("voussoir", texts, move |text| black_box(codes.decode(text)).is_ok()),
        vec![over("sqids", same_texts, move |text: &String| !decoder.decode(text).is_empty())],
    );
    [encode.allocations().single(), decode.single()]
}
