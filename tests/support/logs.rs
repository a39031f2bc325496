//! Captures what a test logs with `tracing`.
//!
//! There is one global subscriber, which keeps each thread's lines separate. A subscriber per
//! thread would not work, because `tracing` caches for each call site whether anybody is listening.
//! If another test reached a call site first, without a subscriber, ours would miss that site's
//! events.

use std::cell::RefCell;
use std::fmt::{Debug, Write};
use std::sync::Once;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

thread_local! {
    /// The target and the text of each event that this thread has logged. `None` outside of
    /// `capture_logs`.
    static LINES: RefCell<Option<Vec<(&'static str, String)>>> = const { RefCell::new(None) };
}

/// Runs `work`, and returns the events that it logs for `target` on this thread, such as
/// `WARN cache="users"`.
///
/// # Panics
///
/// Panics if the process has another global subscriber.
pub fn capture_logs(target: &str, work: impl FnOnce()) -> Vec<String> {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        tracing::subscriber::set_global_default(Capture).expect("no other subscriber");
        tracing::callsite::rebuild_interest_cache();
    });

    LINES.set(Some(Vec::new()));
    work();

    let lines = LINES.take().into_iter().flatten();
    lines.filter(|(other, _)| *other == target).map(|(_, line)| line).collect()
}

struct Capture;

impl Subscriber for Capture {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let metadata = event.metadata();
        let mut line = Line(metadata.level().to_string());
        event.record(&mut line);

        LINES.with_borrow_mut(|lines| {
            if let Some(lines) = lines {
                lines.push((metadata.target(), line.0));
            }
        });
    }
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        write!(self.0, " {}={value:?}", field.name()).expect("a string grows");
    }
}
