//! Detects bots and prefetches, so that statistics can leave them out.

use http::HeaderMap;
use http::header::USER_AGENT;

/// Substrings that identify the `User-Agent` of crawlers, command-line tools, and link preview
/// services.
const NAMES: &str = "bot crawl spider preview facebookexternalhit whatsapp slack embedly headless \
                     curl/ wget/ python go-http-client";

/// Returns whether a request says that it comes from a bot, or from a browser that prefetches a
/// page.
///
/// A bot can pose as a browser and vice versa, so never base a limit or a permission on the result.
pub fn is_automatic(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).map(|agent| String::from_utf8_lossy(agent.as_bytes()));
    // Remove "cubot" first. CUBOT is a phone brand, whose name would otherwise match "bot".
    let agent = agent.unwrap_or_default().to_ascii_lowercase().replace("cubot", "");
    headers.contains_key("purpose")
        || headers.contains_key("sec-purpose")
        || NAMES.split(' ').any(|name| agent.contains(name))
}
