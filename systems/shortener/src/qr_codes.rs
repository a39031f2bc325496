//! QR codes. Drawing one takes far more CPU time than a redirect.
//!
//! If we drew them on the async runtime's threads, a single client could delay all requests without
//! exceeding its rate limit. So we draw them on blocking threads, and a fair bulkhead lets each
//! client draw only one at a time.

use std::time::Duration;

use common::client::Client;
use common::{Problem, problem};
use qrcode::QrCode;
use qrcode::render::svg::Color;
use voussoir::breaker::Bulkhead;

use crate::error::{Result, invalid};

/// The number of QR codes that can be drawn at once. Each client can draw only one at a time, so a
/// single busy client leaves a thread free for the others.
const THREADS: u32 = 2;
/// How long a request can wait for its turn. It is long enough for a page that shows many QR codes.
const MAX_WAIT: Duration = Duration::from_secs(5);

pub(crate) struct QrCodes {
    threads: Bulkhead,
}

impl QrCodes {
    pub(crate) fn new() -> Self {
        let threads = Bulkhead::builder(THREADS).max_per_key(1).queue(256, MAX_WAIT);
        Self { threads: threads.build() }
    }

    /// Returns the QR code of a URL as SVG.
    pub(crate) async fn draw(&self, url: String) -> Result<String> {
        let permit = self.threads.for_key(&Client::current()).acquire_async().await;
        let permit = permit.map_err(|error| problem::busy("QR codes", error))?;

        // Move the permit into the blocking task, which keeps running even if the request is
        // canceled.
        let drawing = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let code = QrCode::new(&url);
            let code = code.map_err(|error| invalid(format!("No QR code for {url}: {error}.")))?;
            Ok(code.render::<Color<'_>>().min_dimensions(240, 240).build())
        });
        drawing.await.map_err(Problem::unavailable)?
    }
}
