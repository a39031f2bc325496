//! The [protocol of Centrifugo](https://centrifugal.dev/docs/transports/client_protocol): a frame contains
//! lines of JSON, and `{}` is both the ping of the server and the pong of the client.

use std::fmt;

use common::Problem;
use http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::id::Id;

pub(crate) const PING: &str = "{}";

/// The largest frame of a client. Clients subscribe to all their channels in one frame.
pub(crate) const MAX_FRAME: usize = 128 * 1024;

/// A command of a client, such as `{"id": 7, "presence": {"channel": "chat:ada.bob"}}`.
pub(crate) struct Command {
    pub(crate) id: u64,
    pub(crate) method: String,
    pub(crate) parameters: Value,
}

impl Command {
    /// Returns `None` for a pong.
    pub(crate) fn parse(line: &str) -> Result<Option<Self>, Close> {
        let mut fields: Map<_, _> = serde_json::from_str(line).map_err(|_| Close::MALFORMED)?;
        if fields.is_empty() {
            return Ok(None);
        }
        let id = fields.remove("id").and_then(|id| id.as_u64());
        let mut fields = fields.into_iter();
        match (id, fields.next(), fields.next()) {
            (Some(id @ 1..), Some((method, parameters)), None) => {
                Ok(Some(Self { id, method, parameters }))
            }
            _ => Err(Close::MALFORMED),
        }
    }

    pub(crate) fn parameters<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        T::deserialize(&self.parameters).map_err(|error| {
            let detail = format!("Invalid `{}`: {:.300}.", self.method, error.to_string());
            Problem::new(StatusCode::BAD_REQUEST, "invalid-json", detail)
        })
    }

    pub(crate) fn reply(&self, result: Result<Value, Problem>) -> String {
        let reply = match result {
            Ok(result) => json!({ "id": self.id, &self.method: result }),
            Err(problem) => json!({ "id": self.id, "error": error(&problem) }),
        };
        reply.to_string()
    }
}

fn error(problem: &Problem) -> Value {
    let (code, is_temporary) = match problem.status {
        StatusCode::FORBIDDEN => (103, false),
        StatusCode::METHOD_NOT_ALLOWED => (104, false),
        StatusCode::TOO_MANY_REQUESTS => (111, true),
        StatusCode::GONE => (112, false),
        status if status.is_client_error() => (107, false),
        _ => (100, true),
    };
    json!({ "code": code, "message": problem.detail, "temporary": is_temporary })
}

/// A place in a conversation. Clients leave out fields that are 0 or empty.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Position {
    offset: i64,
    epoch: String,
}

impl Position {
    /// Returns the offset, unless it comes from another history of the database.
    pub(crate) fn offset_in(&self, epoch: &str, last_seq: i64) -> Option<i64> {
        let has_epoch = self.epoch.is_empty() || self.epoch == epoch;
        (has_epoch && (0..=last_seq).contains(&self.offset)).then_some(self.offset)
    }
}

#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) enum Channel {
    /// The messages of a conversation.
    Chat(Id),
    /// The progress of the other members.
    Receipts(Id),
}

impl Channel {
    pub(crate) fn id(&self) -> &Id {
        let (Self::Chat(id) | Self::Receipts(id)) = self;
        id
    }

    /// Returns a line that the server sends by itself. `kind` is `pub` or `unsubscribe`.
    pub(crate) fn push(&self, kind: &str, content: &Value) -> String {
        json!({ "push": { "channel": self.to_string(), kind: content } }).to_string()
    }
}

impl TryFrom<String> for Channel {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.split_once(':') {
            Some(("chat", id)) => id.to_owned().try_into().map(Self::Chat),
            Some(("receipts", id)) => id.to_owned().try_into().map(Self::Receipts),
            _ => Err(format!("invalid channel `{text:.80}`: expected chat:ID or receipts:ID")),
        }
    }
}

impl fmt::Display for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Chat(id) => write!(f, "chat:{id}"),
            Self::Receipts(id) => write!(f, "receipts:{id}"),
        }
    }
}

/// The code and the reason with which a socket ends. Clients connect again after codes below 3500.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Close(pub(crate) u16, pub(crate) &'static str);

impl Close {
    /// The connection has ended, so this code is never sent.
    pub(crate) const GONE: Self = Self(1006, "");
    pub(crate) const TOO_LARGE: Self = Self(1009, "frame too large: expected at most 128 KiB");
    pub(crate) const STOPPING: Self = Self(3001, "the server stops");
    pub(crate) const UNAVAILABLE: Self = Self(3004, "the database is not available");
    pub(crate) const SLOW: Self = Self(3008, "the client reads too slowly");
    pub(crate) const FLOOD: Self = Self(3013, "too many commands");
    /// Clients may try again, since some of the person's sockets may be dead.
    pub(crate) const TOO_MANY_SOCKETS: Self = Self(3013, "too many sockets of this person");
    pub(crate) const UNAUTHORIZED: Self = Self(3500, "the token is missing, wrong, or revoked");
    pub(crate) const MALFORMED: Self =
        Self(3501, "malformed frame: expected lines of JSON with an id and a method");
    pub(crate) const NO_CONNECT: Self = Self(3502, "expected the command connect");
}
