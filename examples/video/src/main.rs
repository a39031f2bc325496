//! The command `video`.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    service::main(video::start)
}
