//! The settings of a client's connection, and the commands that change them.

use common::resp::Reply;

use super::commands::{Command, level, needs_consensus};
use crate::error::{Outcome, invalid};
use crate::message::Consistency;

const NO_PASSWORDS: &str = "this store has no passwords";

/// The settings of a connection.
#[derive(Debug, Default)]
pub(crate) struct Session {
    pub(crate) resp3: bool,
    pub(crate) consistency: Consistency,
    pub(crate) has_quit: bool,
    /// Whether the client is between `MULTI` and `EXEC` or `DISCARD`. Clients send a whole
    /// transaction before they see that `MULTI` was rejected, so the commands in it must be
    /// rejected, too.
    in_transaction: bool,
}

impl Session {
    /// Handles a command that concerns only the connection's own state. Returns `None` for other
    /// commands.
    pub(crate) fn answer(&mut self, command: &Command) -> Option<Outcome<Reply>> {
        Some(match (&*command.name, &*command.arguments) {
            ("QUIT", _) => {
                self.has_quit = true;
                Ok(Reply::OK)
            }
            (name @ ("MULTI" | "EXEC" | "DISCARD"), _) => {
                self.in_transaction = name == "MULTI";
                Err(needs_consensus("MULTI"))
            }
            _ if self.in_transaction => Err(invalid("MULTI was refused: expected EXEC or DISCARD")),
            ("SELECT", [database]) if database == "0" => Ok(Reply::OK),
            ("SELECT", _) => Err(invalid("DB index is out of range: expected 0")),
            ("AUTH", _) => Err(invalid(NO_PASSWORDS)),
            ("HELLO", _) => self.hello(command),
            ("CONSISTENCY", _) => self.set_consistency(command),
            _ => return None,
        })
    }

    fn hello(&mut self, Command { arguments, .. }: &Command) -> Outcome<Reply> {
        if arguments.iter().skip(1).step_by(2).any(|option| option.eq_ignore_ascii_case(b"AUTH")) {
            return Err(invalid(NO_PASSWORDS));
        }

        self.resp3 = match arguments.first().map(|version| &**version) {
            None => self.resp3,
            Some(b"2") => false,
            Some(b"3") => true,
            Some(_) => return Ok(Reply::Error("NOPROTO expected version 2 or 3".into())),
        };

        Ok(Reply::Map(vec![
            ("server", Reply::text("voussoir-kv")),
            ("version", Reply::text(env!("CARGO_PKG_VERSION"))),
            ("proto", Reply::Integer(if self.resp3 { 3 } else { 2 })),
        ]))
    }

    fn set_consistency(&mut self, command: &Command) -> Outcome<Reply> {
        let levels: Option<Vec<_>> = command.arguments.iter().map(|name| level(name)).collect();
        self.consistency = match levels.as_deref() {
            Some([]) => self.consistency,
            Some([both]) => Consistency { read: *both, write: *both },
            Some([read, write]) => Consistency { read: *read, write: *write },
            _ => return Err(invalid("expected ONE, TWO, QUORUM, or ALL")),
        };

        let Consistency { read, write } = self.consistency;
        Ok(Reply::Array(vec![Reply::text(&read), Reply::text(&write)]))
    }
}
