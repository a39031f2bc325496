//! The systems behind the gateway.

use std::process::ExitCode;

/// The name of the gateway route and the cluster that serve the arcade's own page.
pub(crate) const PAGE: &str = "arcade";

/// The description of a system.
#[derive(Debug)]
pub(crate) struct Entry {
    /// The system's name, which also names its host, its cluster, and its data directory.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// The system's port, which is the same as when the system runs outside the arcade.
    pub(crate) port: u16,
    /// The path that the arcade page requests to generate demo traffic. A request for this path
    /// needs no account and changes nothing.
    pub(crate) visit: &'static str,
    pub(crate) main: fn() -> ExitCode,
}

/// The calls between systems, as `(caller, callee)` pairs.
pub(crate) const CALLS: &[(&str, &str)] = &[("chat", "notify"), ("video", "feed")];

/// The systems in which users sign in.
pub(crate) const WITH_ACCOUNTS: &[&str] = &["notify", "chat", "feed", "video", "files"];

pub(crate) const CATALOG: &[Entry] = &[
    Entry {
        name: "shortener",
        title: "URL shortener",
        port: 7100,
        visit: "/robots.txt",
        main: || common::main(shortener::start),
    },
    Entry {
        name: "suggest",
        title: "Suggestions",
        port: 7200,
        visit: "/suggest?q=sytsem",
        main: || common::main(suggest::start),
    },
    Entry {
        name: "limiter",
        title: "Rate limiter",
        port: 7300,
        visit: "/rules",
        main: || common::main(limiter::start),
    },
    Entry {
        name: "notify",
        title: "Notifications",
        port: 7400,
        visit: "/",
        main: || common::main(notify::start),
    },
    Entry {
        name: "kv",
        title: "Key-value store",
        port: 7500,
        visit: "/keys/greeting",
        main: || common::main(kv::start),
    },
    Entry {
        name: "chat",
        title: "Chat",
        port: 7800,
        visit: "/",
        main: || common::main(chat::start),
    },
    Entry {
        name: "feed",
        title: "News feed",
        port: 7900,
        visit: "/api/v1/instance",
        main: || common::main(feed::start),
    },
    Entry {
        name: "video",
        title: "Video",
        port: 8000,
        visit: "/videos",
        main: || common::main(video::start),
    },
    Entry {
        name: "files",
        title: "File storage",
        port: 8100,
        visit: "/",
        main: || common::main(files::start),
    },
];

pub(crate) fn find(name: &str) -> Result<&'static Entry, String> {
    CATALOG.iter().find(|entry| entry.name == name).ok_or_else(|| unknown(name))
}

/// Returns the error for a name that no system has.
pub(crate) fn unknown(name: &str) -> String {
    let names: Vec<_> = CATALOG.iter().map(|entry| entry.name).collect();
    format!("unknown system `{name}`: expected one of {}", names.join(", "))
}
