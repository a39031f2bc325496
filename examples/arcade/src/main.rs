//! The command `arcade`.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    arcade::main()
}
