//! The conformance suite, which tests every system for isolation, recovery, access control, and
//! correct documentation.
//!
//! A system implements [`System`], and calls [`check`] in a test. This package's README lists what
//! the suite requires, and shows how to add a system. The suite only runs on Linux.
//!
//! A *scene* is one test scenario. A typical scene starts its own *deployment*, which is either a
//! single node, or a cluster with its servers. The scene then does one thing to the deployment,
//! such as attacking a route or freezing PostgreSQL, while a client called the *probe* behaves like
//! an ordinary user.

/// Returns an error with a formatted message unless a condition holds.
#[macro_export]
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($message)+).into());
        }
    };
}

// The types with which a system describes itself.
pub mod accounts;
mod client;
mod request;
mod route;
mod system;

// The scenes.
mod access;
mod documentation;
mod isolation;
mod recovery;
mod routes;
mod scene;

// The infrastructure that the scenes use.
mod attack;
mod background;
mod connection;
mod deployment;
mod largest;
mod ports;
mod process;
mod proxy;
mod readme;
mod server;

// The TLS test. It is not one of the scenes that `check` runs, but it also takes a `System`.
mod tls;

use std::env;

pub use client::{Client, Response};
pub use request::Request;
pub use route::Route;
pub use routes::{monitoring_routes, reported_routes};
pub use scene::Failure;
pub use system::{Dependency, Description, Role, System};
pub use tls::check_tls;

/// The result of a step in a test scenario (scene). An error makes the whole scene fail.
pub type Result<T = (), E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Runs the suite, and panics if a scene fails.
///
/// | Environment variable | Effect |
/// |---|---|
/// | none | runs a sample of the scenes |
/// | `VOUSSOIR_LONG=1` | runs all scenes |
/// | `VOUSSOIR_SCENE=PART` | runs the scenes whose names contain `PART` |
/// | `VOUSSOIR_SEED=7` | chooses another sample, and other times within the scenes; the default is 1 |
/// | `VOUSSOIR_RELEASE=DIRECTORY` | takes the program from this directory, and applies the thresholds for release builds |
pub fn check(system: &impl System) {
    let filter = env::var("VOUSSOIR_SCENE").ok().or_else(|| crate::is_long().then(String::new));
    if filter.is_none() {
        crate::skip("the scenes outside the sample need VOUSSOIR_LONG=1");
    }
    if !crate::is_optimized() {
        crate::skip("the strict latency threshold needs a release build");
    }

    let failures = scene::play(system, filter.as_deref());

    let reports: Vec<_> = failures.iter().map(ToString::to_string).collect();
    assert!(failures.is_empty(), "{} scenes failed:\n\n{}", failures.len(), reports.join("\n\n"));
}

/// Runs the scenes whose names contain `part`, and returns their failures.
pub fn play(system: &impl System, part: &str) -> Vec<Failure> {
    scene::play(system, Some(part))
}
