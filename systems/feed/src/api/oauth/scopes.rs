//! Mastodon's [scopes](https://docs.joinmastodon.org/api/oauth-scopes/), such as `read` or
//! `write:favourites`.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The top-level scopes, such as the `read` in `read:statuses`. We accept `push` and `admin`
/// although no route uses them, because clients ask for them by default.
pub(super) const FAMILIES: [&str; 6] = ["read", "write", "follow", "profile", "push", "admin"];

const MAX_BYTES: usize = 1000;

/// A space-separated list of scopes.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Scopes(String);

impl Scopes {
    /// Parses a list of scopes, which defaults to `read` if it is empty. Returns `None` if a scope
    /// is invalid or the list is too long.
    pub(super) fn parse<'a>(values: impl Iterator<Item = &'a str>) -> Option<Self> {
        let scopes: Vec<_> = values.flat_map(str::split_whitespace).collect();
        if scopes.is_empty() {
            return Some(Self("read".to_owned()));
        }

        let is_valid = |scope: &&str| {
            FAMILIES.contains(&family(scope))
                && scope.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b':' | b'_'))
        };
        let joined = scopes.join(" ");
        (scopes.iter().all(is_valid) && joined.len() <= MAX_BYTES).then_some(Self(joined))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split(' ')
    }

    pub(crate) fn allow(&self, needed: &str) -> bool {
        self.iter().any(|granted| match (granted, needed) {
            ("read" | "read:accounts", "profile")
            | ("follow", "read:follows" | "write:follows") => true,
            _ => granted == needed || granted == family(needed),
        })
    }
}

impl fmt::Display for Scopes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn family(scope: &str) -> &str {
    scope.split_once(':').map_or(scope, |(family, _)| family)
}
