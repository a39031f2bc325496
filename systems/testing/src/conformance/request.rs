//! Requests with placeholders, in any of the protocols that the systems speak.

use std::collections::BTreeMap;
use std::iter;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use serde_json::Value;

/// The option that sets the main port of every system.
pub(super) const LISTEN: &str = "--listen";

/// The maximum length of a `{text}`, in bytes.
pub(super) const MAX_TEXT: usize = 4 << 20;

/// The length of a `{text}` in an ordinary request.
pub(super) const ORDINARY_TEXT: usize = 16;

/// The content for `{text}` placeholders. The letters are random, so that the server cannot
/// compress them away.
static LETTERS: LazyLock<Bytes> = LazyLock::new(|| {
    let mut random = fastrand::Rng::with_seed(0);
    let block: Vec<u8> = iter::repeat_with(|| random.u8(b'a'..=b'z')).take(MAX_TEXT / 16).collect();
    block.repeat(16).into()
});

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    /// HTTP/2 without TLS, with prior knowledge (h2c).
    Http2,
    WebSocket,
    Resp,
}

/// A request. Its target, header values, body, and messages may contain placeholders:
///
/// | Placeholder | Becomes |
/// |---|---|
/// | `{name}` or `{*name}` | what [`Client::set`](super::Client::set) has stored under this name |
/// | `{token}` | the last word of the sender's credentials |
/// | `{unique}` | letters and digits that no other request has |
/// | `{unique_word}` | the same without digits |
/// | `{text}` | 16 letters, or in an attack as many as the server accepts, up to 4 MiB |
/// | `{text:500}` | 500 letters |
#[derive(Clone, Debug)]
#[must_use]
pub struct Request {
    pub(super) protocol: Protocol,
    pub(super) port: &'static str,
    pub(super) method: String,
    pub(super) target: String,
    pub(super) headers: Vec<(String, String)>,
    /// The HTTP body, or the last message of a WebSocket or RESP session. When the suite floods a
    /// server, this is the part that it sends repeatedly.
    body: Vec<u8>,
    /// The messages that are sent before the last one, for example to authenticate.
    opening: Vec<Vec<u8>>,
    is_endless: bool,
    pub(super) is_anonymous: bool,
    refusal: Option<&'static str>,
}

impl Request {
    /// Creates an HTTP request from its method and target, such as `PROPFIND /dav/{*path}`.
    pub fn new(line: &str) -> Self {
        let (method, target) = line.split_once(' ').expect("a method and a target");
        Self {
            protocol: Protocol::Http1,
            port: LISTEN,
            method: method.to_owned(),
            target: target.to_owned(),
            headers: Vec::new(),
            body: Vec::new(),
            opening: Vec::new(),
            is_endless: false,
            is_anonymous: false,
            refusal: None,
        }
    }

    /// Creates a request that opens a WebSocket, sends these text messages, and waits for one reply
    /// to each.
    ///
    /// The last reply becomes the response body. The response status is 200, or 403 if the server
    /// closes the socket.
    pub fn websocket(target: &str, messages: &[&str]) -> Self {
        Self::session(Protocol::WebSocket, &format!("GET {target}"), messages)
    }

    /// Creates a request that sends commands in the Redis protocol, such as
    /// `["AUTH {token}", "GET {key}"]`. Spaces separate the arguments.
    ///
    /// The last reply becomes the response body. The response status is 200 for success, 401 for
    /// `NOAUTH` and `WRONGPASS`, 403 for `NOPERM`, or 400 for other errors. The route's name is
    /// `RESP` followed by the last command's name, such as `RESP GET`.
    pub fn resp(commands: &[&str]) -> Self {
        let name = commands.last().and_then(|last| last.split(' ').next()).unwrap_or_default();
        Self::session(Protocol::Resp, &format!("RESP {name}"), commands)
    }

    /// Sends the request to a [port](super::Description::port) other than that of `--listen`.
    pub fn port(mut self, option: &'static str) -> Self {
        self.port = option;
        self
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_ascii_lowercase(), value.to_owned()));
        self
    }

    /// Sets the body.
    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets the body and its content type.
    pub fn json(self, body: &Value) -> Self {
        self.header("content-type", "application/json").body(body.to_string())
    }

    /// Sends the request without the client's credentials. Use this for work that a system does
    /// only for anonymous requests.
    pub fn anonymous(mut self) -> Self {
        self.is_anonymous = true;
        self
    }

    /// Declares that a successful response never ends, as with server-sent events. Clients then
    /// wait only for its headers.
    pub fn endless(mut self) -> Self {
        self.is_endless = true;
        self
    }

    /// Treats a WebSocket reply that contains this string as a refusal, with status 403.
    pub fn refused_with(mut self, part: &'static str) -> Self {
        self.refusal = Some(part);
        self
    }

    fn session(protocol: Protocol, line: &str, messages: &[&str]) -> Self {
        let mut opening: Vec<_> = messages.iter().map(|text| text.as_bytes().to_vec()).collect();
        let body = opening.pop().expect("at least one message");
        Self { protocol, body, opening, ..Self::new(line) }
    }

    /// Returns the method and the target, with their placeholders.
    pub(super) fn line(&self) -> String {
        format!("{} {}", self.method, self.target)
    }

    pub(super) fn contains(&self, part: &str) -> bool {
        let messages = self.opening.iter().chain([&self.body]);
        let mut strings = self.headers.iter().map(|(_, value)| value).chain([&self.target]);
        strings.any(|string| string.contains(part))
            || messages.map(|bytes| String::from_utf8_lossy(bytes)).any(|text| text.contains(part))
    }

    /// Returns a copy in which the first `{text}` has this length, or `None` if there is no
    /// `{text}`.
    pub(super) fn with_text(&self, length: usize) -> Option<Self> {
        let mut copy = self.clone();
        let mut messages = copy.opening.iter_mut().chain(iter::once(&mut copy.body));
        let in_message = messages.any(|message| {
            let fixed = str::from_utf8(message).ok().and_then(|text| fix_text(text, length));
            fixed.map(|fixed| *message = fixed.into_bytes()).is_some()
        });

        let values = copy.headers.iter_mut().map(|(_, value)| value);
        let mut strings = iter::once(&mut copy.target).chain(values);
        let is_found = in_message
            || strings
                .any(|string| fix_text(string, length).map(|fixed| *string = fixed).is_some());
        is_found.then_some(copy)
    }

    /// Replaces the placeholders.
    pub(super) fn fill(&self, mut values: BTreeMap<String, String>) -> Message {
        let unique = unique();
        let as_letter = |byte: u8| if byte.is_ascii_digit() { byte - b'0' + b'a' } else { byte };
        let word = unique.bytes().map(as_letter).map(char::from).collect();
        values.insert("unique_word".to_owned(), word);
        values.insert("unique".to_owned(), unique);

        let bytes = |template: &[u8]| fill(template, &values).concat();
        let string = |template: &str| String::from_utf8(bytes(template.as_bytes())).unwrap();

        Message {
            protocol: self.protocol,
            method: self.method.clone(),
            target: string(&self.target),
            headers: self
                .headers
                .iter()
                .map(|(name, value)| (name.clone(), string(value)))
                .collect(),
            body: fill(&self.body, &values),
            opening: self.opening.iter().map(|message| bytes(message)).collect(),
            is_endless: self.is_endless,
            refusal: self.refusal,
        }
    }
}

impl From<&str> for Request {
    fn from(line: &str) -> Self {
        Self::new(line)
    }
}

/// A request whose placeholders have been replaced.
#[derive(Clone, Debug)]
pub(super) struct Message {
    pub(super) protocol: Protocol,
    pub(super) method: String,
    pub(super) target: String,
    pub(super) headers: Vec<(String, String)>,
    /// The body, split into parts, so that hundreds of large bodies can share the same memory.
    pub(super) body: Vec<Bytes>,
    pub(super) opening: Vec<Vec<u8>>,
    pub(super) is_endless: bool,
    pub(super) refusal: Option<&'static str>,
}

fn fix_text(template: &str, length: usize) -> Option<String> {
    let (before, after) = template.split_once("{text}")?;
    Some(format!("{before}{{text:{length}}}{after}"))
}

fn fill(mut template: &[u8], values: &BTreeMap<String, String>) -> Vec<Bytes> {
    let mut parts = Vec::new();
    while let Some(end) = template.iter().position(|&byte| byte == b'}') {
        let start = template[..end].iter().rposition(|&byte| byte == b'{');
        let value = start.and_then(|start| value(&template[start + 1..end], values));
        match start.zip(value) {
            Some((start, value)) => {
                parts.extend([Bytes::copy_from_slice(&template[..start]), value]);
            }
            // These braces are not a placeholder, so keep them. They may belong to JSON or to a
            // binary file.
            None => parts.push(Bytes::copy_from_slice(&template[..=end])),
        }
        template = &template[end + 1..];
    }

    parts.push(Bytes::copy_from_slice(template));
    parts.retain(|part| !part.is_empty());
    parts
}

fn value(placeholder: &[u8], values: &BTreeMap<String, String>) -> Option<Bytes> {
    let name = str::from_utf8(placeholder).ok()?.trim_start_matches('*');
    match name.split_once(':') {
        Some(("text", length)) => Some(LETTERS.slice(..length.parse::<usize>().ok()?)),
        None if name == "text" => Some(LETTERS.slice(..ORDINARY_TEXT)),
        _ => values.get(name).map(|value| value.clone().into()),
    }
}

/// Returns a name that no other call in this process returns.
pub(super) fn unique() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("u{:07}", NEXT.fetch_add(1, Ordering::Relaxed))
}
