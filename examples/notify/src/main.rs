//! The command `notify`.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    service::main(notify::start)
}
