//! The integration tests of `voussoir-ratelimit`, in one binary: each module checks one claim.

mod accuracy;
mod auto_traits;
mod claims;
mod client_key;
#[cfg(feature = "tokio")]
mod composition;
#[cfg(feature = "http")]
mod http;
mod late;
mod limiter;
mod memory;
mod observe;
mod operations;
mod oracle;
mod paths;
mod rules;
#[cfg(feature = "serde")]
mod rules_serde;
mod shared;
mod shared_faults;
mod support;
mod tiers;
#[cfg(feature = "tokio")]
mod waiting;
mod windows;

/// Returns `long` if the environment variable `VOUSSOIR_LONG` is set, and `short` otherwise.
fn size<T>(short: T, long: T) -> T {
    if std::env::var_os("VOUSSOIR_LONG").is_some() { long } else { short }
}
