//! Tests the parser for the Redis protocol (RESP).

use std::time::{Duration, Instant};

use bytes::{BufMut, BytesMut};
use common::resp::Parser;

#[test]
fn a_long_command_can_arrive_byte_by_byte() {
    let text = format!("*200000\r\n{}*1\r\n$0\r\n\r\n", "$1\r\na\r\n".repeat(200_000));
    let mut parser = Parser::default();
    let mut input = BytesMut::new();
    let mut commands = Vec::new();

    let start = Instant::now();
    for byte in text.bytes() {
        input.put_u8(byte);
        commands.extend(parser.next_command(&mut input).unwrap());
        // Check that parsing takes linear time. A parser that started over for each byte would read
        // more than 10^11 arguments.
        assert!(start.elapsed() < Duration::from_secs(60));
    }

    assert!(commands == [vec!["a"; 200_000], vec![""]]);
}

#[test]
fn empty_lines_between_commands_are_ignored_wherever_the_input_is_split() {
    let text = b"\r\n*1\r\n$2\r\n\r\n\r\n\r\n\n*1\r\n$1\r\nb\r\n\r\n";
    for size in 1..=text.len() {
        let mut parser = Parser::default();
        let mut input = BytesMut::new();
        let mut commands = Vec::new();

        for part in text.chunks(size) {
            input.put_slice(part);
            commands.extend(std::iter::from_fn(|| parser.next_command(&mut input).unwrap()));
        }
        assert_eq!(commands, [["\r\n"], ["b"]], "in parts of {size} bytes");
    }
}
