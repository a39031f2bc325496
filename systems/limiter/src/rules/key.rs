use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use voussoir::ConfigError;

use super::request::RuleRequest;

/// The part of a request that a rule uses as its rate limit key. Each distinct value has its own
/// limit.
///
/// | Key | One limit for |
/// |---|---|
/// | `all` | all requests together |
/// | `client` | each [client](voussoir::tower::ClientSource) |
/// | `header:x-api-key` | each value of the header; if it is repeated, the first and the last one |
/// | `segment:id` | each value of `{id}` in the rule's path; `Ada` and `%61da` count together |
/// | `client+segment:id` | each combination of client and `{id}` |
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RuleKey {
    parts: Vec<KeyPart>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum KeyPart {
    Client,
    Header(String),
    Segment(String),
}

const EXPECTED: &str = "all, or client, header:NAME, and segment:NAME joined by +";

impl RuleKey {
    /// Returns whether this key is `all`, which counts all requests together.
    pub(super) fn is_all(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns the names of the path segments that the key uses.
    pub(super) fn segments(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            KeyPart::Segment(name) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Returns this key's value for a request, or `None` if the request lacks something that the
    /// key needs, such as a header.
    ///
    /// `segment` looks up a named segment of the path, and returns its normalized value, in which
    /// `Ada` and `%61da` are the same.
    pub(super) fn text<'p>(
        &self,
        request: &RuleRequest<'_>,
        segment: impl Fn(&str) -> Option<&'p str>,
    ) -> Option<String> {
        let mut text = String::new();
        for part in &self.parts {
            match part {
                KeyPart::Client => text.push_str(&request.client.to_string()),
                KeyPart::Header(name) => {
                    text.extend(request.header(name)?.iter().copied().map(char::from));
                }
                KeyPart::Segment(name) => {
                    text.extend(segment(name)?.bytes().map(char::from));
                }
            }
            // End each part with `char::MAX`, which cannot occur in a part, because parts are
            // converted from bytes. The parts `xy` and `z` thus give a different key than `x` and
            // `yz`.
            text.push(char::MAX);
        }

        Some(text)
    }
}

impl KeyPart {
    fn parse(text: &str) -> Option<Self> {
        if text == "client" {
            return Some(Self::Client);
        }

        let (kind, name) = text.split_once(':').filter(|(_, name)| is_word(name))?;
        let name = name.to_owned();
        match kind {
            "header" => Some(Self::Header(name)),
            "segment" => Some(Self::Segment(name)),
            _ => None,
        }
    }
}

/// Returns whether a string can be the name of a header, a segment, or a method.
pub(super) fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

impl FromStr for RuleKey {
    type Err = ConfigError;

    /// # Errors
    ///
    /// Returns an error that quotes the first invalid part of the key.
    fn from_str(text: &str) -> Result<Self, ConfigError> {
        if text == "all" {
            return Ok(Self { parts: Vec::new() });
        }

        let part = |text: &str| {
            let text = text.trim();
            let error = || ConfigError::new("key", format!("`{text}`"), EXPECTED);
            KeyPart::parse(text).ok_or_else(error)
        };
        Ok(Self { parts: text.split('+').map(part).collect::<Result<_, _>>()? })
    }
}

/// Writes the key in the syntax that `FromStr` parses.
impl fmt::Display for RuleKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<_> = self.parts.iter().map(KeyPart::to_string).collect();
        if self.is_all() { f.write_str("all") } else { f.write_str(&parts.join("+")) }
    }
}

impl fmt::Display for KeyPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client => f.write_str("client"),
            Self::Header(name) => write!(f, "header:{name}"),
            Self::Segment(name) => write!(f, "segment:{name}"),
        }
    }
}

impl Serialize for RuleKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for RuleKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}
