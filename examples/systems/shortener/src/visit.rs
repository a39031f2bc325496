//! The request of a visitor, and what it says about the device and the browser.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, Method, Uri};

/// Parts of `User-Agent`, with their system and kind of device. Most agents name several, so the order matters.
pub(crate) const DEVICES: [(&str, [&str; 2]); 7] = [
    ("Android", ["android", "mobile"]),
    ("iPhone", ["ios", "mobile"]),
    ("iPad", ["ios", "mobile"]),
    ("Windows", ["windows", "desktop"]),
    ("Macintosh", ["macos", "desktop"]),
    ("CrOS", ["chromeos", "desktop"]),
    ("Linux", ["linux", "desktop"]),
];

/// Parts of `User-Agent`, with their browser. The order matters here, too.
pub(crate) const BROWSERS: [(&[&str], &str); 6] = [
    (&["Firefox", "FxiOS"], "Firefox"),
    (&["Edg"], "Edge"),
    (&["Opera", "OPR"], "Opera"),
    (&["SamsungBrowser"], "Samsung"),
    (&["Chrome", "CriOS"], "Chrome"),
    (&["Safari"], "Safari"),
];

/// The request of a visitor.
pub(crate) struct Visit {
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) headers: HeaderMap,
    /// The address of the client, also behind proxies.
    pub(crate) address: IpAddr,
    /// Empty for the default domain.
    pub(crate) domain: String,
}

impl Visit {
    /// Returns a header, or an empty text if it is missing or not UTF-8.
    pub(crate) fn header(&self, name: HeaderName) -> &str {
        self.headers.get(name).and_then(|value| str::from_utf8(value.as_bytes()).ok()).unwrap_or("")
    }

    pub(crate) fn query(&self) -> &str {
        self.uri.query().unwrap_or_default()
    }
}

/// Returns the system and the kind of device of a `User-Agent`.
pub(crate) fn device(agent: &str) -> Option<[&str; 2]> {
    DEVICES.iter().find(|(part, _)| agent.contains(part)).map(|(_, names)| *names)
}

/// Returns the browser of a `User-Agent`.
pub(crate) fn browser(agent: &str) -> &str {
    let known = BROWSERS.iter().find(|(parts, _)| parts.iter().any(|part| agent.contains(part)));
    known.map_or("other", |(_, name)| name)
}
