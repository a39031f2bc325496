use std::fmt;
use std::str::FromStr;

use voussoir_core::ConfigError;

use super::request::RuleRequest;

/// The key by which a rule counts: each value has its own limit.
///
/// | In code | In a file | One limit for |
/// |---|---|---|
/// | [`all`](Self::all) | `all` | all requests together |
/// | [`client`](Self::client) | `client` | each [client](crate::ClientSource) |
/// | [`header`](Self::header) | `header:x-api-key` | each value of the header |
/// | [`attribute`](Self::attribute) | `attribute:tenant` | each value of the attribute |
/// | [`segment`](Self::segment) | `segment:id` | each value of `{id}` in the rule's path |
/// | [`and`](Self::and) | `client+segment:id` | each combination of client and `{id}` |
///
/// [`RuleSet::new`](crate::RuleSet::new) checks the names.
///
/// ```
/// # mod voussoir { pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::tower::RuleKey;
///
/// let key = RuleKey::client().and(RuleKey::segment("id"));
/// assert_eq!(key, "client+segment:id".parse()?);
/// # Ok::<(), voussoir_ratelimit::ConfigError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RuleKey {
    parts: Vec<KeyPart>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum KeyPart {
    Client,
    Header(String),
    Attribute(String),
    Segment(String),
}

const EXPECTED: &str = "all, or client, header:NAME, attribute:NAME, and segment:NAME joined by +";

impl RuleKey {
    /// Counts all requests together.
    pub fn all() -> Self {
        Self { parts: Vec::new() }
    }

    /// Counts each client separately.
    pub fn client() -> Self {
        Self { parts: [KeyPart::Client].into() }
    }

    /// Counts each value of a header separately. If a request repeats the header, its first and last value both count.
    pub fn header(name: impl Into<String>) -> Self {
        Self { parts: [KeyPart::Header(name.into())].into() }
    }

    /// Counts each value of an [attribute](crate::RateLimitLayer::attribute) separately.
    pub fn attribute(name: impl Into<String>) -> Self {
        Self { parts: [KeyPart::Attribute(name.into())].into() }
    }

    /// Counts each value of `{name}` in the rule's path separately. [Spellings](crate::PathPattern#spellings) of a
    /// value, such as `Ada` and `%61da`, count together.
    pub fn segment(name: impl Into<String>) -> Self {
        Self { parts: [KeyPart::Segment(name.into())].into() }
    }

    /// Counts each combination of this key and `other` separately.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.parts.extend(other.parts);
        self
    }

    /// Checks that a file could contain this key.
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let is_invalid = |text: &String| text.contains('+') || KeyPart::parse(text).is_none();
        match self.parts.iter().map(KeyPart::to_string).find(is_invalid) {
            Some(text) => {
                let expected = "a name of printable ASCII characters, without spaces and +";
                Err(ConfigError::new("key", format!("`{text}`"), expected))
            }
            None => Ok(()),
        }
    }

    /// Returns whether this is [`all`](Self::all), which no request lacks.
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

    pub(super) fn has_client(&self) -> bool {
        self.parts.contains(&KeyPart::Client)
    }

    /// Returns the key of a request, or `None` if the request lacks a part of it.
    ///
    /// `segment` returns the folded value of a named segment of the path.
    pub(super) fn text<'p>(
        &self,
        request: &RuleRequest<'_>,
        segment: impl Fn(&str) -> Option<&'p str>,
    ) -> Option<String> {
        let mut text = String::new();
        for part in &self.parts {
            match part {
                KeyPart::Client => request.client?.with_text(|client| text.push_str(client)),
                KeyPart::Header(name) => {
                    text.extend(request.header(name)?.iter().copied().map(char::from));
                }
                KeyPart::Attribute(name) => {
                    text.extend(request.attribute(name)?.bytes().map(char::from));
                }
                KeyPart::Segment(name) => {
                    text.extend(segment(name)?.bytes().map(char::from));
                }
            }
            // No byte becomes this character, so parts cannot run into each other.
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
            "attribute" => Some(Self::Attribute(name)),
            "segment" => Some(Self::Segment(name)),
            _ => None,
        }
    }
}

/// Returns whether a string can be the name of a header, an attribute, a segment, or a method.
pub(super) fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

impl FromStr for RuleKey {
    type Err = ConfigError;

    /// # Errors
    ///
    /// Returns the invalid part.
    fn from_str(text: &str) -> Result<Self, ConfigError> {
        if text == "all" {
            return Ok(Self::all());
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
            Self::Attribute(name) => write!(f, "attribute:{name}"),
            Self::Segment(name) => write!(f, "segment:{name}"),
        }
    }
}

#[cfg(feature = "serde")]
voussoir_core::serde_as_text!(RuleKey);
