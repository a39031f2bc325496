//! Shows a cache stampede, and how the cache prevents it when a popular value expires.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::task::{Context, Waker};
use std::time::Duration;

use voussoir::cache::Cache;
use voussoir::time::{Clock, ManualClock};
use voussoir_benches::svg::{Picture, WIDTH};

use super::File;

/// The lengths of the simulation (`LENGTH`), of one load (`LOAD`), and of one step in the chart
/// (`STEP`), in milliseconds.
const LENGTH: u64 = 4_000;
const LOAD: u64 = 200;
const STEP: u64 = 20;
const TTL: Duration = Duration::from_secs(1);

/// How callers use the cache.
#[derive(Clone, Copy, PartialEq)]
enum Mode {
    GetThenInsert,
    GetOrLoad,
    RefreshAhead,
}

/// The highest number of concurrent loads in each step, and the number of callers that had to wait.
struct Seen {
    loads: Vec<u32>,
    waited: u32,
}

/// Simulates one caller per millisecond, all for the same key.
async fn simulate(mode: Mode) -> Seen {
    let clock = ManualClock::new();
    let loading = Arc::new(AtomicU32::new(0));
    let ahead = if mode == Mode::RefreshAhead { TTL * 2 / 5 } else { Duration::ZERO };
    let cache = Cache::<(), ()>::builder(10).ttl(TTL).refresh_ahead(ahead).clock(&clock);
    let cache = cache.background_timeout(TTL).build().expect("valid options");

    let load = |()| {
        let clock = Clock::from(&clock);
        let loading = Arc::clone(&loading);
        async move {
            loading.fetch_add(1, Relaxed);
            clock.sleep(Duration::from_millis(LOAD)).await;
            loading.fetch_sub(1, Relaxed);
            Ok::<_, Infallible>(())
        }
    };
    let call = async || {
        if mode != Mode::GetThenInsert {
            cache.get_or_load_async(&(), load).await.expect("the load cannot fail");
        } else if cache.get(&()).is_none() {
            let Ok(value) = load(()).await;
            cache.insert((), value);
        }
    };

    let mut seen = Seen { loads: vec![0; (LENGTH / STEP) as usize], waited: 0 };
    let mut callers = Vec::new();
    let mut context = Context::from_waker(Waker::noop());
    for millis in 0..LENGTH {
        let mut caller = Box::pin(call());
        if caller.as_mut().poll(&mut context).is_pending() {
            seen.waited += 1;
            callers.push(caller);
        }

        let step = &mut seen.loads[(millis / STEP) as usize];
        *step = loading.load(Relaxed).max(*step);
        clock.advance(Duration::from_millis(1));
        tokio::task::yield_now().await;
        callers.retain_mut(|caller| caller.as_mut().poll(&mut context).is_pending());
    }
    seen
}

pub(super) fn draw() -> Vec<File> {
    const ROW: f64 = 76.0;
    const LEFT: f64 = 150.0;
    const PLOT: f64 = WIDTH - 120.0 - LEFT;

    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let rows = [
        ("get, then insert", Mode::GetThenInsert),
        ("get_or_load", Mode::GetOrLoad),
        ("… and refresh_ahead", Mode::RefreshAhead),
    ]
    .map(|(name, mode)| (name, runtime.block_on(simulate(mode))));

    let mut label = String::from(
        "Concurrent loads of one value that expires every second and takes 200 ms to load. One \
         caller per millisecond requests it.",
    );
    for (name, seen) in &rows {
        let most = seen.loads.iter().max().copied().unwrap_or(0);
        let _ = write!(label, " {name}: at most {most} at once, {} callers wait.", seen.waited);
    }

    let height = 34.0 + ROW * rows.len() as f64 + 30.0;
    let mut picture = Picture::new(height, &label);
    picture.text(
        LEFT,
        20.0,
        "start",
        "concurrent loads of a value that expires every second (square-root scale)",
    );

    for (row, (name, seen)) in rows.iter().enumerate() {
        let bottom = 34.0 + ROW * (row + 1) as f64;
        picture.area((LEFT, bottom), PLOT, (ROW - 20.0) / (LOAD as f64).sqrt(), &seen.loads);
        picture.text(LEFT - 10.0, bottom - 4.0, "end", name);
        let most = seen.loads.iter().max().copied().unwrap_or(0);
        picture.text(WIDTH, bottom - 22.0, "end", &format!("{most} at once"));
        picture.text(WIDTH, bottom - 4.0, "end", &format!("{} wait", seen.waited));
    }

    for second in 0..=LENGTH / 1_000 {
        let x = LEFT + PLOT * second as f64 * 1_000.0 / LENGTH as f64;
        picture.text(x, height - 10.0, "middle", &format!("{second} s"));
    }

    vec![("stampede.svg", picture.finish())]
}
