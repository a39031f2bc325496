//! Where, when, and how often a person wants messages.

use serde::{Deserialize, Serialize};

use crate::delivery::{Channel, Mode};
use crate::quiet::QuietHours;

#[derive(Debug, Default, Serialize)]
pub(crate) struct Person {
    pub(crate) addresses: Addresses,
    pub(crate) quiet: Option<QuietHours>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Addresses {
    pub(crate) email: Option<String>,
    pub(crate) phone: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Preference {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) channel: Channel,
    pub(crate) mode: Mode,
}
