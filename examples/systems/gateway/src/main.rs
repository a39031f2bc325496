//! The command `gateway`.

#![forbid(unsafe_code)]

/// Each request allocates some large futures, for which the allocator of glibc is slow. It also keeps the
/// memory of clients that have left.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    gateway::cli::run()
}
