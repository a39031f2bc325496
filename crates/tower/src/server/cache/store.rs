//! The stored responses, in two steps: a URL leads to a number, and the number with some headers to a response.
//! If responses have `Vary`, the second step finds the names of further headers, and is repeated with these.
//!
//! An invalidation only removes the URL, which gets a new number at its next request. Its responses, including those
//! that are still on their way, can then no longer be found, and are evicted like all unused entries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Request, StatusCode};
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
    /// Each entry has the number of the request that has written it.
    entries: Cache<Key, (u64, Entry)>,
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
    /// The entry of a URL or of a removed response. Only its number matters.
    Empty,
    VariesBy(Arc<[HeaderName]>),
    Response(Arc<StoredResponse>),
}

impl Store {
    pub(super) fn new(capacity: u64) -> Self {
        let entries =
            Cache::builder(capacity).weigher(bytes).build().expect("all capacities are valid");
        Self { entries, requests: AtomicU64::new(0), copied_bytes: AtomicU64::new(0) }
    }

    pub(super) fn look_up<A>(self: &Arc<Self>, request: &Request<A>) -> Lookup {
        let number = self.requests.fetch_add(1, Relaxed);
        let key = Key::Url(key::url(request).into());
        let (url, _) = self.entries.get_or_insert_with(&key, |_| (number, Entry::Empty));
        let (store, site) = (Arc::clone(self), key::site(request));
        let lookup = Lookup { store, url, site, request: number, found: None };
        Lookup { found: lookup.find(request.headers()), ..lookup }
    }

    pub(super) fn invalidate(&self, url: &str) {
        self.entries.remove(&Key::Url(url.into()));
    }
}

fn bytes(key: &Key, (_, entry): &(u64, Entry)) -> u64 {
    let key = match key {
        Key::Url(url) => url.len(),
        Key::Response(_, headers) => headers.len(),
    };
    let content = match entry {
        Entry::Empty => 0,
        Entry::VariesBy(names) => size_of_val(&**names),
        Entry::Response(response) => response.bytes(),
    };
    (ENTRY_BYTES + key + content) as u64
}

/// The result of looking for the response to one request.
pub(super) struct Lookup {
    store: Arc<Store>,
    url: u64,
    site: Vec<u8>,
    request: u64,
    /// The stored response when the request arrived, however old it is.
    pub(super) found: Option<Arc<StoredResponse>>,
}

impl Lookup {
    /// Returns the response that is stored now for a client with these headers.
    pub(super) fn find(&self, client: &HeaderMap) -> Option<Arc<StoredResponse>> {
        let (_, mut entry) = self.store.entries.get(&self.key(&[], client))?;
        if let Entry::VariesBy(names) = entry {
            (_, entry) = self.store.entries.get(&self.key(&names, client))?;
        }
        if let Entry::Response(response) = entry { Some(response) } else { None }
    }

    /// Takes note of the service's response, and prepares to store it. `new` is `None` if it must not be shared.
    pub(super) fn replace(
        mut self,
        client: &HeaderMap,
        status: StatusCode,
        new: Option<StoredResponse>,
    ) -> Option<Insertion> {
        if directive(client, "no-store").is_some() {
            return None;
        }
        // Other errors say nothing about the page: they concern this client or this moment.
        let is_about_page = matches!(status.as_u16(), ..400 | 404 | 410);
        if let Some(old) = self.found.take()
            && is_about_page
            && (new.is_none() || status != old.status)
        {
            // The page is gone or private now, so the old response must not cover a later failure.
            self.write(self.key(&old.varies_by(), client), Entry::Empty);
        }
        let response = new?;
        let key = self.key(&response.varies_by(), client);
        let budget = Budget { store: Arc::clone(&self.store), bytes: 0 };
        Some(Insertion { response, key, lookup: self, budget })
    }

    /// Writes an entry, unless a later request has done so. A slow client must not bring an old response back.
    fn write(&self, key: Key, entry: Entry) {
        self.store.entries.update(key, |old| {
            let newer = old.filter(|(request, _)| *request > self.request);
            newer.cloned().or(Some((self.request, entry)))
        });
    }

    fn key(&self, varies_by: &[HeaderName], client: &HeaderMap) -> Key {
        Key::Response(self.url, key::with_headers(self.site.clone(), varies_by, client).into())
    }
}

/// A response that is stored when its body is complete.
pub(super) struct Insertion {
    pub(super) response: StoredResponse,
    key: Key,
    lookup: Lookup,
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
        let (lookup, names) = (self.lookup, self.response.varies_by());
        lookup.write(self.key, Entry::Response(Arc::new(self.response)));
        if !names.is_empty() {
            lookup.write(lookup.key(&[], &HeaderMap::new()), Entry::VariesBy(names.into()));
        }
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
