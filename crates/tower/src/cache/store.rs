//! The stored responses, in two steps: a URL leads to a number, and the number with some headers to a response.
//!
//! An invalidation only removes the URL, which gets a new number at its next request. Its responses, including those
//! that are still on their way, can then no longer be found, and are evicted like all unused entries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Request, StatusCode};
use parking_lot::Mutex;
use voussoir_cache::Cache;

use super::key;
use super::rules::directive;
use super::stored::StoredResponse;

/// The memory of an entry without its key and response, measured.
const ENTRY_BYTES: usize = 200;

/// The bytes that each copy of a body may hold without the shared budget. So slow downloads that use up the budget
/// cannot keep ordinary responses from being stored.
const FREE_COPY_BYTES: u64 = 64 << 10;

#[derive(Debug)]
pub(super) struct Store {
    entries: Cache<Key, Entry>,
    requests: AtomicU64,
    /// The bytes of the shared budget that unfinished copies use.
    copied_bytes: AtomicU64,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Key {
    Url(Box<str>),
    Response(u64, Box<[u8]>),
}

#[derive(Clone)]
enum Entry {
    Url(Arc<Url>),
    /// A response, and the number of its request.
    Response(Arc<StoredResponse>, u64),
}

struct Url {
    /// The number of the request that has created this entry.
    number: u64,
    /// The names in `Vary` of the latest response.
    varies_by: Mutex<Vec<HeaderName>>,
}

impl Store {
    pub(super) fn new(capacity: u64) -> Self {
        let entries =
            Cache::builder(capacity).weigher(bytes).build().expect("all capacities are valid");
        Self { entries, requests: AtomicU64::new(0), copied_bytes: AtomicU64::new(0) }
    }

    pub(super) fn look_up<A>(self: &Arc<Self>, request: &Request<A>) -> Lookup {
        let number = self.requests.fetch_add(1, Relaxed);
        let new = |_| Entry::Url(Arc::new(Url { number, varies_by: Mutex::default() }));
        let Entry::Url(url) =
            self.entries.get_or_insert_with(&Key::Url(key::url(request).into()), new)
        else {
            unreachable!("only this function inserts the keys of URLs");
        };
        let lookup = Lookup {
            store: Arc::clone(self),
            url,
            site: key::site(request),
            request: number,
            found: None,
        };
        Lookup { found: lookup.find(request.headers()), ..lookup }
    }

    pub(super) fn invalidate(&self, url: &str) {
        self.entries.remove(&Key::Url(url.into()));
    }
}

fn bytes(key: &Key, entry: &Entry) -> u64 {
    let key = match key {
        Key::Url(url) => url.len(),
        Key::Response(_, headers) => headers.len(),
    };
    let response = if let Entry::Response(response, _) = entry { response.bytes() } else { 0 };
    (ENTRY_BYTES + key + response) as u64
}

/// The result of looking for the response to one request.
pub(super) struct Lookup {
    store: Arc<Store>,
    url: Arc<Url>,
    site: Vec<u8>,
    request: u64,
    /// The stored response when the request arrived, however old it is.
    pub(super) found: Option<Arc<StoredResponse>>,
}

impl Lookup {
    /// Returns the response that is stored now for a client with these headers.
    pub(super) fn find(&self, client: &HeaderMap) -> Option<Arc<StoredResponse>> {
        let key = self.key(&self.url.varies_by.lock(), client);
        if let Entry::Response(response, _) = self.store.entries.get(&key)? {
            Some(response)
        } else {
            None
        }
    }

    /// Takes note of the service's response, and prepares to store it. `new` is `None` if it must not be shared.
    pub(super) fn replace(
        self,
        client: &HeaderMap,
        status: StatusCode,
        new: Option<StoredResponse>,
    ) -> Option<Insertion> {
        if directive(client, "no-store").is_some() {
            return None;
        }
        // Other errors say nothing about the page: they concern this client or this moment.
        let is_about_page = matches!(status.as_u16(), ..400 | 404 | 410);
        if let Some(old) = &self.found
            && is_about_page
            && (new.is_none() || status != old.status)
        {
            // The page is gone or private now, so the old response must not cover a later failure.
            self.store.entries.update(self.key(&old.varies_by(), client), |entry| match entry {
                Some(Entry::Response(stored, _)) if Arc::ptr_eq(stored, old) => None,
                other => other.cloned(),
            });
        }
        let response = new?;
        let key = self.key(&response.varies_by(), client);
        Some(Insertion {
            key,
            response,
            request: self.request,
            url: self.url,
            budget: Budget { store: self.store, bytes: 0 },
        })
    }

    fn key(&self, varies_by: &[HeaderName], client: &HeaderMap) -> Key {
        Key::Response(
            self.url.number,
            key::with_headers(self.site.clone(), varies_by, client).into(),
        )
    }
}

/// A response that is stored when its body is complete.
pub(super) struct Insertion {
    pub(super) response: StoredResponse,
    key: Key,
    request: u64,
    url: Arc<Url>,
    budget: Budget,
}

impl Insertion {
    /// Returns whether there is room for a copy that has grown to `length` bytes.
    pub(super) fn reserve(&mut self, length: u64) -> bool {
        let Budget { store, bytes } = &mut self.budget;
        let capacity = store.entries.capacity();
        let more = length.saturating_sub(FREE_COPY_BYTES + *bytes);
        let add = |used: u64| used.checked_add(more).filter(|&sum| sum <= capacity);
        let fits = length <= capacity / 16
            && store.copied_bytes.fetch_update(Relaxed, Relaxed, add).is_ok();
        if fits {
            *bytes += more;
        }
        fits
    }

    pub(super) fn finish(mut self, body: Bytes) {
        self.response.body = body;
        *self.url.varies_by.lock() = self.response.varies_by();
        self.budget.store.entries.update(self.key, |entry| match entry {
            // The download of a slow client must not replace a newer response.
            Some(Entry::Response(_, request)) if *request > self.request => entry.cloned(),
            _ => Some(Entry::Response(Arc::new(self.response), self.request)),
        });
    }
}

/// A part of [`Store::copied_bytes`].
struct Budget {
    store: Arc<Store>,
    bytes: u64,
}

impl Drop for Budget {
    fn drop(&mut self) {
        self.store.copied_bytes.fetch_sub(self.bytes, Relaxed);
    }
}
