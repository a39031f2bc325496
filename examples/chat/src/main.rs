//! The command `chat`.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    service::main(chat::start)
}
