//! The command `feed`.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    service::main(feed::start)
}
