//! The command `files`.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    service::main(files::start)
}
