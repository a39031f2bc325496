//! Patterns for paths, and their text.

use std::fmt;
use std::str::FromStr;

use voussoir_core::ConfigError;

use super::segments::{is_dots, is_same, split};

/// A pattern for the paths to which a rule applies.
///
/// | Pattern | Matches | Does not match |
/// |---|---|---|
/// | `/login` | `/login`, `/login/`, `/login?next=x` | `/Login`, `/login/x` |
/// | `/users/{id}` | `/users/7` | `/users`, `/users/7/posts` |
/// | `/api/*` | `/api`, `/api/`, `/api/users/7` | `/apis` |
/// | `/*` | every path | |
///
/// `{name}` stands for one segment, which a [`RuleKey`](crate::RuleKey) can use. `*`
/// stands for any number of segments at the end.
///
/// Servers accept many spellings of a path, so a pattern matches them too. Otherwise, clients could
/// evade the limit. `/login` also matches `//login`, `/%6Cogin`, `/./login`, and `/x/../login`, as
/// in RFC 3986 §5.2.4. Two spellings that only some servers accept are different paths here: path
/// parameters, such as `/login;a=b` on Tomcat, and encoded slashes, such as `/x%2F..%2Flogin`. If
/// your server resolves them, reject or normalize such paths first.
///
/// ```
/// # mod voussoir { pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::tower::PathPattern;
///
/// let posts: PathPattern = "/users/{id}/posts".parse()?;
/// assert!(posts.matches("/users/7/posts/"));
///
/// let error = "/users/{id".parse::<PathPattern>().unwrap_err();
/// assert_eq!(error.to_string(), "invalid path `/users/{id` at column 8: expected {name} as a whole segment, or %7B");
/// # Ok::<(), voussoir_ratelimit::ConfigError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PathPattern {
    text: String,
    segments: Vec<PatternSegment>,
    /// Whether more segments may follow.
    is_open: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum PatternSegment {
    /// As written, with its escapes.
    Literal(String),
    Named(String),
}

impl PathPattern {
    /// Returns whether the pattern matches `path`.
    pub fn matches(&self, path: &str) -> bool {
        let matches_all = self.is_open && self.segments.is_empty();
        matches_all || self.matches_segments(&split(path))
    }

    pub(super) fn matches_segments(&self, path: &[&str]) -> bool {
        let has_length =
            if self.is_open { path.len() >= self.len() } else { path.len() == self.len() };
        has_length
            && self.segments.iter().zip(path).all(|(pattern, segment)| match pattern {
                PatternSegment::Literal(literal) => is_same(segment, literal),
                PatternSegment::Named(_) => true,
            })
    }

    pub(super) fn named_segment<'p>(&self, path: &[&'p str], name: &str) -> Option<&'p str> {
        path.get(self.position(name)?).copied()
    }

    /// Returns whether the pattern contains `{name}`.
    pub(super) fn has_segment(&self, name: &str) -> bool {
        self.position(name).is_some()
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.segments
            .iter()
            .position(|segment| matches!(segment, PatternSegment::Named(found) if found == name))
    }

    /// Returns the number of segments.
    fn len(&self) -> usize {
        self.segments.len()
    }

    /// Returns whether this pattern matches every path that `other` matches.
    pub fn covers(&self, other: &Self) -> bool {
        let mut segments = self.segments.iter().zip(&other.segments);
        let has_length = if self.is_open {
            other.len() >= self.len()
        } else {
            other.len() == self.len() && !other.is_open
        };
        has_length
            && segments.all(|pair| match pair {
                (PatternSegment::Named(_), _) => true,
                (PatternSegment::Literal(ours), PatternSegment::Literal(theirs)) => {
                    is_same(ours, theirs)
                }
                (PatternSegment::Literal(_), PatternSegment::Named(_)) => false,
            })
    }
}

/// Writes the pattern as it was read.
impl fmt::Display for PathPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

// The expected text for each kind of mistake.
const NOT_A_ROOT: &str = "a path such as /users/{id}";
const EMPTY: &str = "no slash at the end and no double slash";
const DOTS: &str = "a path without . and .. segments";
const STAR: &str = "* as the whole last segment, or %2A";
const BRACE: &str = "{name} as a whole segment, or %7B";
const NAME: &str = "letters, digits, and _ between the braces";
const REPEATED: &str = "each name once";
const QUERY: &str = "a path without ? and #, or %3F and %23";

impl FromStr for PathPattern {
    type Err = ConfigError;

    /// # Errors
    ///
    /// Returns the column of the error and what is expected there.
    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let error = |byte: usize, expected: &'static str| {
            let column = text[..byte].chars().count() + 1;
            ConfigError::new("path", format!("`{text}` at column {column}"), expected)
        };
        let Some(path) = text.strip_prefix('/') else { return Err(error(0, NOT_A_ROOT)) };
        if let Some(at) = text.find(['?', '#']) {
            return Err(error(at, QUERY));
        }
        let mut segments = Vec::new();
        let mut is_open = false;
        let mut start = 1;
        for part in path.split('/').filter(|_| !path.is_empty()) {
            if is_open {
                // The star was not the last segment.
                return Err(error(start - 2, STAR));
            }
            if part == "*" {
                is_open = true;
            } else {
                let parsed = segment(part, &segments);
                segments.push(parsed.map_err(|(at, expected)| error(start + at, expected))?);
            }
            start += part.len() + 1;
        }
        Ok(Self { text: text.to_owned(), segments, is_open })
    }
}

/// Reads the segment after `previous`, or returns the byte that is wrong.
fn segment(
    part: &str,
    previous: &[PatternSegment],
) -> Result<PatternSegment, (usize, &'static str)> {
    if part.is_empty() {
        return Err((0, EMPTY));
    }
    if is_dots(part, b".") || is_dots(part, b"..") {
        return Err((0, DOTS));
    }
    if let Some(at) = part.find('*') {
        return Err((at, STAR));
    }
    if let Some(name) = part.strip_prefix('{').and_then(|part| part.strip_suffix('}')) {
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        if name.is_empty() || !name.bytes().all(is_name) {
            return Err((1, NAME));
        }
        let named = PatternSegment::Named(name.to_owned());
        return if previous.contains(&named) { Err((1, REPEATED)) } else { Ok(named) };
    }
    match part.find(['{', '}']) {
        Some(at) => Err((at, BRACE)),
        None => Ok(PatternSegment::Literal(part.to_owned())),
    }
}

#[cfg(feature = "serde")]
voussoir_core::serde_as_text!(PathPattern);
