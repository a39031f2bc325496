//! The Redis protocol, in both versions: RESP2 and RESP3.

use std::fmt::Display;
use std::io::Write;
use std::mem::take;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The maximum length of a command with its arguments.
const MAX_REQUEST: usize = 16 << 20;

/// The maximum length of a header line, such as `*3` or `$5`.
const MAX_HEADER: usize = 16;

/// The error reply to invalid input, which is sent before the connection is closed.
const INVALID: &str = "ERR Protocol error: expected an array of strings, with at most 16 MiB";

/// The reply to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A simple string, such as `OK`.
    Simple(&'static str),
    /// An error, which starts with a word in capital letters.
    Error(String),
    /// A number.
    Integer(i64),
    /// Any bytes.
    Bulk(Bytes),
    /// No value.
    Null,
    /// A list.
    Array(Vec<Reply>),
    /// Key-value pairs. RESP2 has no maps, so its clients get an array instead.
    Map(Vec<(&'static str, Reply)>),
}

impl Reply {
    /// The reply to a command that has no result.
    pub const OK: Self = Self::Simple("OK");

    /// Creates a bulk string from text.
    pub fn text(text: &(impl ToString + ?Sized)) -> Self {
        Self::Bulk(text.to_string().into())
    }

    /// Creates an integer reply from a count.
    pub fn count(count: usize) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// Appends the encoded reply to `output`.
    pub fn encode(&self, resp3: bool, output: &mut BytesMut) {
        let line = |output: &mut BytesMut, kind: char, text: &dyn Display| {
            // Writing to memory cannot fail.
            let _ = write!(output.writer(), "{kind}{text}\r\n");
        };

        match self {
            Self::Simple(text) => line(output, '+', text),
            Self::Error(text) => line(output, '-', &text.replace(['\r', '\n'], " ")),
            Self::Integer(number) => line(output, ':', number),
            Self::Bulk(bytes) => {
                line(output, '$', &bytes.len());
                output.put_slice(bytes);
                output.put_slice(b"\r\n");
            }
            Self::Null => output.put_slice(if resp3 { b"_\r\n" } else { b"$-1\r\n" }),
            Self::Array(replies) => {
                line(output, '*', &replies.len());
                for reply in replies {
                    reply.encode(resp3, output);
                }
            }
            Self::Map(pairs) => {
                let factor = if resp3 { 1 } else { 2 };
                line(output, if resp3 { '%' } else { '*' }, &(factor * pairs.len()));
                for (name, reply) in pairs {
                    Self::text(name).encode(resp3, output);
                    reply.encode(resp3, output);
                }
            }
        }
    }
}

/// The command parser for one connection. It remembers its position in an incomplete command, so
/// that a client that sends one byte at a time cannot make it parse megabytes again for each byte.
#[derive(Debug, Default)]
pub struct Parser {
    /// The positions in the input of the current command's arguments, as far as they have arrived
    /// completely.
    arguments: Vec<Range<usize>>,
}

impl Parser {
    /// Removes the next command from `input`, and returns its name and arguments, or `None` if it
    /// is still incomplete. Between calls, you must not change `input`, except by appending to it.
    ///
    /// # Errors
    ///
    /// Returns an error if the input is not an array of strings, or if it is too long.
    pub fn next_command(
        &mut self,
        input: &mut BytesMut,
    ) -> Result<Option<Vec<Bytes>>, &'static str> {
        // Like Redis, ignore empty lines between commands. `redis-cli --pipe` sends one.
        let empty_lines = input.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
        input.advance(empty_lines);

        // Accept `PING` as an inline command (a line of plain text), because health checks and
        // `redis-benchmark` send it that way. Reject all other inline commands, because any website
        // could make a browser send them to this port in the body of an HTTP request.
        if input.starts_with(b"PING\r\n") {
            return Ok(Some(vec![input.split_to(6).freeze().slice(..4)]));
        }

        let Some((count, first)) = header(input, 0, b'*')? else { return Ok(None) };
        let mut end = self.arguments.last().map_or(first, |last| last.end + 2);
        while self.arguments.len() < count {
            let Some((length, start)) = header(input, end, b'$')? else { return Ok(None) };
            end = start + length + 2;
            match input.get(end - 2..end) {
                Some(b"\r\n") => self.arguments.push(start..start + length),
                Some(_) => return Err(INVALID),
                None => return Ok(None),
            }
        }

        // Copy the arguments. If they were slices of the input, storing a single argument would
        // keep the whole input buffer in memory.
        let copy = |range| Bytes::copy_from_slice(&input[range]);
        let arguments = take(&mut self.arguments).into_iter().map(copy).collect();
        input.advance(end);
        Ok(Some(arguments))
    }
}

/// Reads a line such as `$5`. Returns the number and the start of the next line, or `None` if the
/// line is incomplete.
fn header(input: &[u8], at: usize, kind: u8) -> Result<Option<(usize, usize)>, &'static str> {
    let rest = input.get(at..).unwrap_or_default();
    let Some(length) = rest.iter().take(MAX_HEADER).position(|byte| *byte == b'\n') else {
        let is_valid = rest.len() < MAX_HEADER && rest.first().is_none_or(|first| *first == kind);
        return if is_valid { Ok(None) } else { Err(INVALID) };
    };

    let number = rest[..length]
        .strip_prefix(&[kind])
        .and_then(|number| str::from_utf8(number.trim_ascii_end()).ok()?.parse::<usize>().ok());
    let number =
        number.filter(|number| number.saturating_add(at) <= MAX_REQUEST && (at, *number) != (0, 0));
    Ok(Some((number.ok_or(INVALID)?, at + length + 1)))
}
