//! The `suggest` command.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    common::main(suggest::start)
}
