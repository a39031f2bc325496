//! The supported Redis commands: `CL.THROTTLE` and `DEL`, which use the limiter, and the
//! housekeeping commands that client libraries send, such as `HELLO` and `PING`.

use std::fmt::Display;

use bytes::Bytes;
use common::resp::Reply;

use crate::throttle::Throttle;

/// A command from a client. `name` is converted to upper case.
pub(super) struct Command {
    name: String,
    /// The command's name as the client sent it, followed by its arguments.
    pub(super) words: Vec<Bytes>,
}

impl Command {
    /// Creates a command from its name and arguments. `words` must not be empty.
    pub(super) fn new(words: Vec<Bytes>) -> Self {
        Self { name: String::from_utf8_lossy(&words[0]).to_ascii_uppercase(), words }
    }

    /// Returns the final reply if this command closes the connection, and `None` for all other
    /// commands.
    pub(super) fn last_reply(&self) -> Option<Reply> {
        match &*self.name {
            "QUIT" => Some(Reply::OK),
            // Close the connection after `MULTI`. The client treats the whole transaction as
            // failed, so the commands that follow must not run and use up rate limit tokens.
            "MULTI" => {
                Some(error("MULTI is not supported: expected a pipeline without a transaction"))
            }
            _ => None,
        }
    }

    pub(super) fn uses_backend(&self) -> bool {
        matches!(&*self.name, "CL.THROTTLE" | "DEL")
    }

    /// Returns whether the command must run strictly in order with the connection's other commands.
    /// That is the case for `DEL`. A check that overtook an earlier `DEL` could be denied because
    /// of the old count, and the `DEL` would then erase whatever the check had counted.
    pub(super) fn is_barrier(&self) -> bool {
        self.name == "DEL"
    }

    pub(super) async fn run(&self, throttle: &Throttle) -> Reply {
        let name = &*self.name;
        match (name, &self.words[1..]) {
            ("CL.THROTTLE", arguments) => throttle.run(arguments).await.unwrap_or_else(error),
            ("DEL", keys @ [_, ..]) => throttle.remove(keys).await.unwrap_or_else(error),
            ("PING", []) => Reply::Simple("PONG"),
            ("PING" | "ECHO", [text]) => Reply::Bulk(text.clone()),
            ("HELLO", arguments) => hello(arguments),
            ("INFO", _) => Reply::text("loading:0\r\n"),
            ("CLIENT", _) => Reply::OK,
            ("SELECT", [database]) if database == "0" => Reply::OK,
            ("DEL" | "PING" | "ECHO" | "SELECT", _) => {
                error(format!("invalid arguments for {name}"))
            }
            _ => error(format!("unknown command `{name:.40}`: expected CL.THROTTLE or DEL")),
        }
    }
}

/// Returns whether a reply must be encoded in version 3 of the protocol (RESP3). Of all our
/// replies, only the reply to `HELLO 3` differs between the versions.
pub(super) fn needs_resp3(reply: &Reply) -> bool {
    matches!(reply, Reply::Map(fields) if fields.contains(&("proto", Reply::Integer(3))))
}

pub(super) fn error(text: impl Display) -> Reply {
    Reply::Error(format!("ERR {text}"))
}

fn hello(arguments: &[Bytes]) -> Reply {
    let protocol = if arguments.first().is_some_and(|version| version == "3") { 3 } else { 2 };
    Reply::Map(vec![
        ("server", Reply::text("voussoir-limiter")),
        ("version", Reply::text(env!("CARGO_PKG_VERSION"))),
        ("proto", Reply::Integer(protocol)),
    ])
}
