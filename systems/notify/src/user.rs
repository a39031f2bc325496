//! A user, and where, when, and how often the user wants messages.

use std::fmt;

use common::accounts::is_name;
use common::db;
use serde::{Deserialize, Serialize};

use crate::delivery::Channel;
use crate::quiet_hours::QuietHours;

/// The name of the account that gets a message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct UserName(String);
db::newtype!(UserName(String));

impl UserName {
    /// Returns `None` if no account can have this name.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        is_name(name).then(|| Self(name.to_owned()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Settings {
    pub(crate) addresses: Addresses,
    pub(crate) quiet: Option<QuietHours>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Addresses {
    pub(crate) email: Option<String>,
    pub(crate) phone: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Preference {
    /// A type of event, or [`Self::ALL_TYPES`].
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) channel: Channel,
    pub(crate) mode: Mode,
}
db::from_row!(Preference { kind, channel, mode });

impl Preference {
    pub(crate) const ALL_TYPES: &str = "*";
}

/// How often a user wants messages of a type on a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    Now,
    Digest,
    Off,
}
db::text_enum!(Mode { Now = "now", Digest = "digest", Off = "off" });

impl Mode {
    /// Combines a user's preference for one event type with their preference for all types. The
    /// preference for the one type wins, unless the user has opted out of all types.
    pub(crate) fn resolve(for_type: Option<Self>, for_all: Option<Self>) -> Self {
        match for_all {
            Some(Self::Off) => Self::Off,
            _ => for_type.or(for_all).unwrap_or(Self::Now),
        }
    }
}
