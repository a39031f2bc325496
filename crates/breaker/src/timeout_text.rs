//! A timeout in a file: a duration, or `"none"`.

use std::fmt;
use std::time::Duration;

use serde::de::{Error, Visitor};
use serde::{Deserializer, Serializer};
use voussoir_core::duration;

const NONE: &str = "none";

#[expect(clippy::ref_option, reason = "serde passes a reference")]
pub(crate) fn serialize<S: Serializer>(
    timeout: &Option<Duration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match *timeout {
        Some(Duration::MAX) => serializer.serialize_some(NONE),
        _ => duration::optional::serialize(timeout, serializer),
    }
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Duration>, D::Error> {
    deserializer.deserialize_option(Timeout)
}

struct Timeout;

impl<'de> Visitor<'de> for Timeout {
    type Value = Option<Duration>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a duration with a unit, such as \"30s\", or {NONE:?}")
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        if text == NONE {
            return Ok(Some(Duration::MAX));
        }
        duration::parse(text)
            .map(Some)
            .map_err(|error| E::custom(format_args!("{error} (for no timeout, write {NONE:?})")))
    }
}
