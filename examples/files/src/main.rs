//! The command `files`.

#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    service::main(async |options: files::Options| {
        if options.verify {
            files::verify(&options).await?;
            std::process::exit(0);
        }
        files::start(options).await
    })
}
