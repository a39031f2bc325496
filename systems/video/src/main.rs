//! The `video` command.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    common::main(video::start)
}
