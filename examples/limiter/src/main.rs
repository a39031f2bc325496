//! The program of the rate limiter service.

fn main() -> std::process::ExitCode {
    service::main(limiter::start)
}
