//! All example systems behind one gateway.
//!
//! This program contains all systems. It runs the gateway in the main process, and starts a copy of
//! itself for each of the other systems, so that one system can crash without affecting the rest.
//!
//! | module | task |
//! |---|---|
//! | `catalog` | the list of the systems |
//! | `secrets` | the password and the tokens |
//! | `routing` | the configuration of the gateway |
//! | `launch`, `system` | the command line of a system, and its process |
//! | `child` | what happens inside such a process |
//! | `source` | the files to which the pages of the systems link |
//! | `tickets` | single sign-on |
//! | `page`, `metrics`, `traffic` | the page with its buttons, its metrics, and demo traffic |

#![forbid(unsafe_code)]

mod catalog;
mod child;
mod launch;
mod metrics;
mod options;
mod page;
mod routing;
mod secrets;
mod source;
mod system;
mod tickets;
mod traffic;

use std::fs::{self, File, TryLockError};
use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use common::{Error, Server, ServerOptions, Shutdown};
use futures_util::future::{join_all, try_join_all};
use gateway::Gateway;

use catalog::CATALOG;
use launch::Launch;
use options::Options;
use page::Arcade;
use secrets::Secrets;
use system::System;
use tickets::Tickets;
use traffic::Traffic;

/// Runs the arcade. In a child process that the arcade has started, runs one of the example systems
/// instead.
pub fn main() -> ExitCode {
    if let Some(entry) = child::wanted() {
        return child::run(entry);
    }

    let options = Options::parse();
    let _log = common::start_log(std::io::stderr());
    let runtime = tokio::runtime::Runtime::new().map_err(Error::from);
    if let Err(error) = runtime.and_then(|runtime| runtime.block_on(run(&options))) {
        eprintln!("error: {error}");

        return ExitCode::FAILURE;
    }

    ExitCode::SUCCESS
}

async fn run(options: &Options) -> Result<(), Error> {
    let mut signal = common::server::signals()?;
    let _lock = lock(&options.directory())?;
    let secrets = Secrets::open(&options.directory().join("secrets"))?;
    let gateway = routing::start(options, &secrets).await?;

    // Tell the gateway that it is part of an arcade, so that its pages link back to the arcade's
    // page. `join` applies to the whole process, and the gateway runs in this process.
    common::arcade::join(common::arcade::Arcade { address: gateway.address(), ticket_token: None });

    let mut systems = Vec::new();
    for entry in CATALOG {
        systems.push(System::new(entry, Launch::new(entry, options, &secrets, &gateway)?));
    }

    let address = ([127, 0, 0, 1], 0).into();
    let shutdown = Shutdown::default();
    let traffic = Traffic::start(gateway.address(), &systems, &shutdown)?;
    let arcade = Arcade::new(systems.clone(), traffic, Tickets::new(&secrets)?, &secrets.operator);
    let limits = ServerOptions {
        trust: vec![routing::GATEWAY_NETWORK.parse()?],
        ..ServerOptions::default()
    };
    let page = Server::new(&limits).start(address, arcade.routes(&shutdown), shutdown).await?;
    let page = page.register(routing::page_registration(&gateway, &secrets)?).await;

    // Print the link before the systems start, because the first start of `feed` takes seconds.
    // Meanwhile, the page shows which systems are still starting.
    welcome(&gateway, &secrets);

    let start = async {
        try_join_all(systems.iter().map(System::start)).await?;
        println!("ready on http://{}", gateway.address());
        std::future::pending().await
    };
    let exits = join_all(systems.iter().map(|system| system.deregister_after_each_exit(&gateway)));
    let result = tokio::select! {
        failure = start => failure,
        () = arcade.watch(&gateway) => Ok(()),
        _ = exits => Ok(()),
        _ = signal() => Ok(()),
    };

    // Stop the page first, so that nobody can press Start while the systems are stopping.
    page.stop().await;
    join_all(systems.iter().map(|system| system.stop())).await;
    gateway.stop().await;
    result
}

/// Locks the directory, so that no other arcade can use it until the returned file is dropped or
/// the process exits.
fn lock(directory: &Path) -> Result<File, Error> {
    let file = fs::create_dir_all(directory).and_then(|()| File::create(directory.join("lock")));

    let reason = match file.map(|file| file.try_lock().map(|()| file)) {
        Ok(Ok(file)) => return Ok(file),
        Ok(Err(TryLockError::WouldBlock)) => "another arcade runs in it".to_owned(),
        Ok(Err(TryLockError::Error(error))) | Err(error) => error.to_string(),
    };
    Err(format!(
        "cannot use {}: {reason}. Choose another directory with --data",
        directory.display()
    )
    .into())
}

fn welcome(gateway: &Gateway, secrets: &Secrets) {
    println!("password of ada and bob: {}", secrets.password);
    println!("API key of shortener and suggest: {}", secrets.api_key);
    // Put the token in the URL's fragment, which browsers do not send, so that it stays out of the
    // logs.
    println!("open http://{}/#token={}", gateway.address(), secrets.operator);
}
