//! The complete order of a server's layers, including the response cache and idempotency keys.
//!
//! This page has no items. Also read the [short version](crate#order), which says what the timeout
//! does not cover, and what to do if a stack does not compile.
//!
//! Requests should pass through a server's layers in the order of this table, from top to bottom.
//! Skip the rows that you do not need. We say that a layer is *in front of* those in later rows,
//! and *behind* those in earlier rows. With axum's `Router::layer`, add the layers from the bottom
//! up, because the layer that you add last sees a request first. With tower's `ServiceBuilder`, add
//! them from the top down.
//!
//! | Layer | What goes wrong in another place |
//! |---|---|
//! | tracing and request ids | Behind the cache or the idempotency layer, they miss some requests, and stored responses repeat an old id. |
//! | CORS | Browsers cannot read the refusals of a layer in front of it, and their preflight (`OPTIONS`) requests fail any authentication there. |
//! | compression, and decompression of requests | Behind the idempotency layer, responses become streams that it cannot store, and a retry that was compressed again can look like a different request. |
//! | [`RateLimitLayer`] by IP address | Behind authentication, it does not slow down clients that guess credentials. |
//! | sessions, **only on routes without the cache** | In front of the cache, **new visitors can get each other's pages**. |
//! | authentication | Behind the cache or the idempotency layer, **stored responses skip it**. |
//! | [`RateLimitLayer`] by account, then by tenant, then for the whole service | A limit counts a request even if a later limit denies it. If a broad limit comes first, one client's denied requests can use it up for everyone. |
//! | load shedding from other libraries | Behind the idempotency layer, its status 503 looks like a failed handler, so the key stays used. |
//! | [`TimeoutLayer`] | Behind the idempotency layer, it cancels handlers halfway. Behind the cache, it cannot tell the cache by when to serve a stale (expired) response. |
//! | [`IdempotencyLayer`] | Behind the cache, a write that finishes after its client has disconnected does not invalidate its URL. |
//! | [`CacheLayer`] | Behind the bulkhead, cache hits need a permit, and so do requests that only wait for another request's response. |
//! | [`BulkheadLayer`] | In front of the idempotency layer, retries hold permits while they wait for the first attempt. |
//! | tower-http's `RequestBodyTimeoutLayer` | In front of the cache, it hides the length of each body, so every request bypasses the cache. |
//! | other layers that set `Vary` or `Cache-Control`, such as a choice of language or axum-htmx's `AutoVaryLayer` | In front of the cache, their headers have no effect on it, so **users get each other's pages**. |
//! | a layer that removes `Authorization` | In front of the cache, **users get each other's pages**. |
//! | task-local values, such as a tenant | In front of the cache or the idempotency layer, **the handler can run in another task, without the value**. |
//! | a layer that builds the body from a response extension | In front of the cache or the idempotency layer, it finds no extension in stored responses. |
//! | transactions, such as axum-sqlx-tx | In front of the idempotency layer, **a retry confirms work that was never committed**. In front of the cache, a read during the commit caches the old data. |
//!
//! In the repository, `examples/shop` is a complete application in this order, with axum-login,
//! axum-sqlx-tx, static files, and all five server layers.
//!
//! **Keep sessions and the cache on separate routes.** The cache cannot see a cookie that a layer
//! in front sets, so new visitors could get another visitor's CSRF token. With axum-login,
//! tower-sessions, or tower-cookies, [merge two routers]: one for public pages, and one with
//! sessions. You lose little, because requests with cookies bypass the cache anyway. The cache does
//! not see writes to the second router, so if one changes a public page, call
//! [`CacheLayer::invalidate`] once the write is committed.
//!
//! **Behind the idempotency layer, save results in a database.** A change to the session or to a
//! cookie can be lost although the retry confirms it. For the same reason, keep your login route
//! out of that layer.
//!
//! If your authentication also does the job of a later row, such as removing `Authorization` or
//! setting a task-local value, split it in two. Identify the user in the earlier row, and pass the
//! user in a request extension to a second layer in the later row.
//!
//! [`BulkheadLayer`]: crate::BulkheadLayer
//! [`CacheLayer`]: crate::CacheLayer
//! [`CacheLayer::invalidate`]: crate::CacheLayer::invalidate
//! [`IdempotencyLayer`]: crate::IdempotencyLayer
//! [`RateLimitLayer`]: crate::RateLimitLayer
//! [`TimeoutLayer`]: crate::TimeoutLayer
//! [merge two routers]: crate::CacheLayer#public-pages-and-cookies
