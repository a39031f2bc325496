//! The part of the page that runs as WebAssembly.

#![cfg(target_family = "wasm")]

use std::time::Duration;

use gloo_net::Error;
use gloo_net::http::Request;
use voussoir::breaker::{Backoff, Policy, Retry};
use voussoir::cache::Cache;
use voussoir::ratelimit::TokenBucket;
use voussoir::trie::{Fuzzy, Index};
use wasm_bindgen::prelude::*;

#[wasm_bindgen]
pub struct Elements {
    names: Index,
    details: Cache<String, String>,
    server: Policy,
}

#[wasm_bindgen]
impl Elements {
    /// Opens the index that the `prepare` binary has saved.
    #[wasm_bindgen(constructor)]
    pub fn new(saved_index: Vec<u8>) -> Result<Self, JsError> {
        // Without this hook, the console would not show the message of a panic.
        console_error_panic_hook::set_once();

        let backoff = Backoff::exponential(Duration::from_millis(200)).jitter();
        let server = Policy::builder()
            .timeout(Duration::from_secs(10))
            .rate_limit(TokenBucket::per_second(2).burst(3))
            .rate_limit_max_wait(Duration::from_secs(5))
            .retry(Retry::new(backoff).max_attempts(3))
            .idempotent()
            .build()?;

        Ok(Self {
            names: Index::from_bytes(saved_index)?,
            details: Cache::builder(100).ttl(Duration::from_mins(1)).build()?,
            server,
        })
    }

    /// Returns the best five names that begin with `typed`, even if it has a typo.
    pub fn complete(&self, typed: &str) -> Vec<String> {
        let hits = self.names.complete(typed).fuzzy(Fuzzy::auto());
        hits.take(5).map(|hit| hit.display()).collect()
    }

    /// Returns the details from the cache, or else downloads them.
    pub async fn details(&self, name: &str) -> Result<String, JsError> {
        let load = |_| self.server.call_async(|_attempt| download(name));
        // Use the scoped method, because a browser's futures are not `Send`, and
        // `get_or_load_async` only accepts futures that are.
        Ok(self.details.get_or_load_scoped_async(name, load).await?)
    }
}

async fn download(name: &str) -> Result<String, std::io::Error> {
    // The cache shares an error between its callers, so the error must be `Send` and `Sync`.
    let failed = |error: Error| std::io::Error::other(error.to_string());

    let response = Request::get(&format!("data/{name}.txt")).send().await.map_err(failed)?;
    if !response.ok() {
        return Err(std::io::Error::other(format!("status {}", response.status())));
    }
    response.text().await.map_err(failed)
}
