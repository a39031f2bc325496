//! Finds or requests the response to a request.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{
    AUTHORIZATION, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE,
    RANGE, UPGRADE,
};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body::Body;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tower::Service;
use tower::util::Oneshot;
use voussoir_breaker::Deadline;
use voussoir_cache::Compute;
use voussoir_core::Clock;

use super::body::CachedBody;
use super::key::ResponseKey;
use super::stored::{Freshness, Lifetime, StoredResponse, describes_limit, directive};
use super::{CacheLayer, Entry, ServiceFailed};
use crate::refusal::{Refusal, RefusalReason};

type Answer<B, E> = Result<Response<CachedBody<B>>, E>;

/// How long callers wait for the end of a body of unknown length, which may never come.
const BODY_TIME: Duration = Duration::from_secs(1);

/// The longest time of a refresh. No client waits for it, so no client can end it.
const REFRESH_TIME: Duration = Duration::from_secs(60);

/// Returns the response to a request, from the cache if possible.
pub(super) async fn respond<S, A, B>(
    layer: CacheLayer,
    service: S,
    request: Request<A>,
) -> Answer<B, S::Error>
where
    S: Service<Request<A>, Response = Response<B>> + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    A: Body + Send + 'static,
    B: Body<Data = Bytes, Error: Send> + Send + 'static,
{
    let url = ResponseKey::new(&request);
    if !is_shareable(&request) {
        let is_safe = request.method().is_safe();
        let response = Oneshot::new(service, request).await?;
        let status = response.status();
        if !is_safe && !status.is_client_error() && !status.is_server_error() {
            layer.invalidate(url.url());
        }
        return Ok(response.map(CachedBody::streaming));
    }
    // The common case, before anything is copied.
    let now = Clock::system().now();
    if let (_, Some(Entry::Stored(stored))) = layer.find(&url, request.headers())
        && stored.freshness(request.headers(), now) == Freshness::Fresh
    {
        return Ok(stored.cached(request.headers(), now));
    }
    let headers = request.headers().clone();
    let call = Some((service, request));
    let mut load = Load { layer, url: url.clone(), key: url.clone(), headers, old: None, call };
    // One round for the URL, one for the variant, and another if the variants change meanwhile.
    for _ in 0..3 {
        let now = Clock::system().now();
        let entry;
        (load.key, entry) = load.layer.find(&url, &load.headers);
        load.old = match entry {
            None | Some(Entry::Varies(_)) => None,
            Some(Entry::Unshared) => break,
            Some(Entry::Stored(stored)) => match stored.freshness(&load.headers, now) {
                Freshness::Fresh => return Ok(stored.cached(&load.headers, now)),
                Freshness::Refresh => {
                    let response = stored.cached(&load.headers, now);
                    if let Ok(runtime) = Handle::try_current()
                        && let Some(refresh) = stored.begin_refresh()
                    {
                        load.old = Some(stored);
                        let time = load.deadline().remaining().min(REFRESH_TIME);
                        runtime.spawn(async move {
                            let _ = timeout(time, load.share()).await;
                            drop(refresh);
                        });
                    }
                    return Ok(response);
                }
                Freshness::Expired => Some(stored),
            },
        };
        let (own, shared) = load.share().await;
        let now = Clock::system().now();
        if shared.is_err()
            && let Some(old) = load.old.take_if(|old| old.replaces_failure(now))
        {
            return Ok(old.cached(&load.headers, now));
        }
        if let Some(own) = own {
            return own;
        }
        match shared {
            Ok(Entry::Stored(new)) if new.matches(&url, &load.headers) => {
                return Ok(new.cached(&load.headers, now));
            }
            // The response is for clients with other headers.
            Ok(Entry::Stored(_) | Entry::Varies(_)) => {}
            Ok(Entry::Unshared) => break,
            Err(ServiceFailed) => {
                return Ok(Refusal::for_a_moment(RefusalReason::Overloaded).response(false));
            }
        }
    }
    load.old = None;
    // Nobody waits for this response, so it need not be complete.
    load.run(Duration::ZERO).await.0
}

/// Returns whether other clients may get the response to this request.
fn is_shareable<A: Body>(request: &Request<A>) -> bool {
    let is_special = [AUTHORIZATION, RANGE, UPGRADE, IF_MATCH, IF_UNMODIFIED_SINCE, IF_RANGE]
        .iter()
        .any(|name| request.headers().contains_key(name));
    let forbids_storing = directive(request.headers(), "no-store").is_some();
    // The response may depend on the body, which is not a part of the key.
    let body = request.body();
    let has_body = !body.is_end_stream() && body.size_hint().exact() != Some(0);
    request.method() == Method::GET && !has_body && !is_special && !forbids_storing
}

/// A request that may have to be sent to the service.
struct Load<S, A> {
    layer: CacheLayer,
    url: ResponseKey,
    /// The key of the entry that the request looks for.
    key: ResponseKey,
    /// The headers of the client.
    headers: HeaderMap,
    /// An old response that may still be valid.
    old: Option<Arc<StoredResponse>>,
    /// `None` after the request was sent.
    call: Option<(S, Request<A>)>,
}

impl<S, A> Load<S, A> {
    fn deadline(&self) -> Deadline {
        let request = self.call.as_ref().map(|(_, request)| request);
        request
            .and_then(|request| request.extensions().get().cloned())
            .unwrap_or(Deadline::within(Duration::MAX))
    }
}

impl<S, A, B> Load<S, A>
where
    S: Service<Request<A>, Response = Response<B>>,
    B: Body<Data = Bytes>,
{
    /// Sends the request, or waits for the response to that of another caller. Returns the response to
    /// its own request, and the entry for all callers.
    async fn share(&mut self) -> (Option<Answer<B, S::Error>>, Result<Entry, ServiceFailed>) {
        let (entries, key) = (self.layer.entries.clone(), self.key.load());
        let mut own = None;
        let slot = &mut own;
        let load = move || async move {
            // Another load may have ended since this caller looked for the entry.
            if let Some(entry) = self.layer.entries.peek(&self.key)
                && !self.old.as_ref().is_some_and(|old| entry.is(old))
            {
                return Ok(entry);
            }
            if let Some((_, request)) = &mut self.call {
                // Others need the whole response. The cache evaluates the conditions of the client.
                request.headers_mut().remove(IF_NONE_MATCH);
                request.headers_mut().remove(IF_MODIFIED_SINCE);
            }
            let (response, entry) = self.run(BODY_TIME).await;
            *slot = Some(response);
            entry
        };
        let shared = entries.get_or_load_async(&key, load).await;
        (own, shared.map_err(|_| ServiceFailed))
    }

    /// Sends the request, and stores the response if other clients may get it. Waits for a body of unknown
    /// length for up to `body_time`.
    async fn run(
        &mut self,
        body_time: Duration,
    ) -> (Answer<B, S::Error>, Result<Entry, ServiceFailed>) {
        let Some((service, mut request)) = self.call.take() else {
            let refusal = Refusal::for_a_moment(RefusalReason::Overloaded);
            return (Ok(refusal.response(false)), Err(ServiceFailed));
        };
        let invalidations = self.layer.invalidations_of(&self.url);
        if let Some(old) = &self.old {
            old.write_validators(request.headers_mut());
        }
        let response = match Oneshot::new(service, request).await {
            Ok(response) => response,
            Err(error) => return (Err(error), Err(ServiceFailed)),
        };
        let response = match &self.old {
            Some(old) if response.status() == StatusCode::NOT_MODIFIED => {
                old.validated(response.headers())
            }
            _ => response.map(CachedBody::streaming),
        };
        let lifetime = Lifetime::of(&response);
        let (head, mut body) = response.into_parts();
        let entry = if let Some(lifetime) = lifetime {
            let has_length = body.size_hint().exact().is_some();
            let body_time = if has_length { Duration::MAX } else { body_time };
            let limit = self.layer.entries.max_entry_weight();
            match timeout(body_time, body.collect(limit)).await {
                Ok(Ok(Some(data))) => {
                    let (url, headers) = (&self.url, &self.headers);
                    let new = StoredResponse::new(&self.layer, url, headers, &head, data, lifetime);
                    let new = Arc::new(new);
                    self.insert(&new, invalidations);
                    let mut response = new.response(headers);
                    for (name, value) in head.headers.iter().filter(|it| describes_limit(it.0)) {
                        response.headers_mut().append(name, value.clone());
                    }
                    return (Ok(response), Ok(Entry::Stored(new)));
                }
                Ok(Err(ServiceFailed)) => Err(ServiceFailed),
                // Only a load that waited for the body knows that it takes too long. Otherwise, a URL with
                // many requests would stay unshared forever.
                Err(_) if body_time.is_zero() => {
                    return (Ok(Response::from_parts(head, body)), Ok(Entry::Unshared));
                }
                Ok(Ok(None)) | Err(_) => Ok(Entry::Unshared),
            }
        } else if head.status.is_server_error() {
            Err(ServiceFailed)
        } else {
            Ok(Entry::Unshared)
        };
        // A response to the condition of one client says nothing about the responses to others.
        if entry.is_ok() && head.status != StatusCode::NOT_MODIFIED {
            let is_about_client = head.status.is_client_error()
                && !matches!(head.status, StatusCode::NOT_FOUND | StatusCode::GONE);
            self.layer.entries.compute(self.key.clone(), |old| match old {
                // A client without access must not take the response from the others.
                Some(Entry::Stored(old)) if is_about_client && old.is_fresh() => Compute::Keep,
                _ => Compute::Put(Entry::Unshared),
            });
        }
        (Ok(Response::from_parts(head, body)), entry)
    }

    /// Stores a response, unless its URL was invalidated after the request was sent.
    fn insert(&self, stored: &Arc<StoredResponse>, invalidations: u64) {
        let (entries, names) = (&self.layer.entries, stored.varies_by());
        if !names.is_empty() {
            entries.insert(self.url.clone(), Entry::Varies(names.into()));
        }
        entries.compute(stored.key().clone(), |_| {
            if self.layer.invalidations_of(&self.url) == invalidations {
                Compute::Put(Entry::Stored(Arc::clone(stored)))
            } else {
                Compute::Keep
            }
        });
    }
}
