//! Server-sent events: a page first gets the recent events, and then each new one.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;

use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::stream::{self, StreamExt};
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio_stream::wrappers::BroadcastStream;
use tokio_util::sync::CancellationToken;

/// The number of events that a slow page may lag behind before it misses some.
const BUFFER: usize = 16;

/// The recent events as JSON, and the pages that wait for the next one.
#[derive(Debug)]
pub struct History {
    events: Mutex<VecDeque<Arc<str>>>,
    capacity: usize,
    next: broadcast::Sender<Arc<str>>,
}

impl History {
    /// Creates a history that keeps the last `capacity` events.
    pub fn new(capacity: usize) -> Self {
        Self { events: Mutex::default(), capacity, next: broadcast::Sender::new(BUFFER) }
    }

    /// Adds an event and sends it to all pages.
    pub fn push(&self, event: Arc<str>) {
        let mut events = self.events.lock();
        if events.len() >= self.capacity {
            events.pop_front();
        }

        events.push_back(Arc::clone(&event));

        // Fails if no page is open.
        let _ = self.next.send(event);
    }

    /// Responds with an event `history` that contains all recent events, followed by an event `sample`
    /// for each new one. The response ends when the shutdown begins.
    pub fn response(&self, draining: CancellationToken) -> impl IntoResponse + use<> {
        // Keep the lock until the subscription, so that no event is lost in between.
        let events = self.events.lock();
        let next = self.next.subscribe();
        let history = events.iter().map(AsRef::as_ref).collect::<Vec<_>>().join(",");
        drop(events);

        let history = Event::default().event("history").data(format!("[{history}]"));

        // Pages that are too slow miss events.
        let live = BroadcastStream::new(next).filter_map(async |event| event.ok());
        let live = live.map(|event| Event::default().event("sample").data(&*event));

        let events = stream::iter([history]).chain(live).map(Ok::<_, Infallible>);
        Sse::new(events.take_until(draining.cancelled_owned())).keep_alive(KeepAlive::default())
    }
}
