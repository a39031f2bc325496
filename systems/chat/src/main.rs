//! The `chat` executable.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    common::main(chat::start)
}
