//! The retry options as they appear in a configuration file.

use serde::de::{Error, IgnoredAny};
use serde::{Deserialize, Deserializer};
use voussoir_core::Backoff;

use super::{Retry, default_budget, default_max_attempts, share};

#[derive(Deserialize)]
#[serde(rename = "Retry", expecting = "struct Retry", deny_unknown_fields)]
pub(super) struct RetryFile {
    backoff: Backoff,
    #[serde(default = "default_max_attempts")]
    max_attempts: u32,
    #[serde(default = "default_budget", with = "share")]
    budget: f64,
    /// `idempotent` is an option of the policy, not of `retry`. This field exists only to tell a
    /// user who puts it here where it belongs.
    #[serde(default, rename = "idempotent", deserialize_with = "reject_idempotent")]
    _idempotent: (),
}

impl From<RetryFile> for Retry {
    fn from(file: RetryFile) -> Self {
        Self { backoff: file.backoff, max_attempts: file.max_attempts, budget: file.budget }
    }
}

fn reject_idempotent<'de, D: Deserializer<'de>>(deserializer: D) -> Result<(), D::Error> {
    // Some binary formats, such as postcard, have no keys, and ask for every field in turn. Getting
    // here then does not mean that the user set the option, so read nothing and succeed.
    if !deserializer.is_human_readable() {
        return Ok(());
    }

    IgnoredAny::deserialize(deserializer)?;
    Err(D::Error::custom(
        "`idempotent` is not an option of `retry`: expected it in the policy itself, \
         next to `timeout`",
    ))
}
