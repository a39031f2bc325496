//! Tests a system against PostgreSQL and Redis servers that require TLS, as hosted ones do.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use super::Result;
use super::background::runtime;
use super::client::{Client, Ports};
use super::ports::PortRange;
use super::process::{Process, is_listening, output};
use super::server::{Server, USER};
use super::system::{Dependency, Description, Role, System};
use crate::{installed, skip, until};

/// The host name by which a node reaches a server, and the certificate authority that the node
/// trusts.
#[derive(Clone, Copy, Debug)]
struct Trust {
    host: &'static str,
    authority: &'static str,
}

const RIGHT: Trust = Trust { host: "127.0.0.1", authority: "ours.crt" };
const WRONG: [Trust; 2] =
    [Trust { host: "localhost", ..RIGHT }, Trust { authority: "foreign.crt", ..RIGHT }];

/// Checks that the system passes its `probe` when PostgreSQL and Redis require TLS, and that a node
/// refuses to start if a certificate has the wrong host name or authority. Panics if a check fails.
///
/// The checks are skipped if the system uses neither server, or if `openssl` or a server is not
/// installed.
pub fn check_tls(system: &impl System) {
    let mut description = system.describe();
    description
        .dependencies
        .retain(|(kind, _)| matches!(kind, Dependency::Postgres | Dependency::Redis));
    if description.dependencies.is_empty() {
        return skip("TLS needs --all-features");
    }

    if installed("openssl")
        && description.dependencies.iter().all(|&(kind, _)| Server::is_installed(kind))
        && let Err(error) = play(system, &description)
    {
        panic!("{error}");
    }
}

fn play(system: &impl System, description: &Description) -> Result {
    // Run the node in a subdirectory, so that options such as `--objects ../objects` stay inside
    // the temporary directory.
    let parent = TempDir::new()?;
    let directory = &parent.path().join("node");
    fs::create_dir(directory)?;
    create_certificates(directory)?;

    let mut servers = Vec::new();
    for &(kind, _) in &description.dependencies {
        servers.push((kind, Server::start_with_tls(kind, directory)?));
    }

    let range = PortRange::reserve(description.ports.len() as u16)?;
    let addresses = (0..).map(|index| range.address(index));
    let ports: Ports = description.ports.iter().map(|&(option, _)| option).zip(addresses).collect();
    let is_ready = || ports.values().copied().all(is_listening);

    let start = |trust_in: &dyn Fn(Dependency) -> Trust| {
        let mut command = Process::command(directory);
        command.arg(&description.program).args(&description.options).envs(description.env.clone());
        for (option, address) in &ports {
            command.arg(option).arg(address.to_string());
        }
        for (kind, server) in &servers {
            command.arg(option(*kind, server.address().port(), trust_in(*kind)));
        }
        Process::start(command, directory.join("log"))
    };

    for &(suspect, _) in &servers {
        for wrong in WRONG {
            let mut node = start(&|kind| if kind == suspect { wrong } else { RIGHT })?;
            let has_failed = node.wait(is_ready)?.is_some_and(|status| !status.success());
            let names_cause = node.output().contains("invalid peer certificate");
            ensure!(has_failed && names_cause, "{suspect:?} with {wrong:?}:\n{}", node.tail());
        }
    }

    let mut node = start(&|_| RIGHT)?;
    node.wait_until(is_ready)?;
    let client = Client::new(vec![ports.clone()], description.deadline);
    runtime().block_on(use_node(system, description, client))
}

async fn use_node(system: &impl System, description: &Description, mut client: Client) -> Result {
    client.is_patient = true;
    system.sign_up(&mut client, Role::User).await?;
    system.probe(&client).await?;

    // Also check that the metrics report each dependency as up, because a single node would pass
    // `system.probe` even without reaching Redis.
    let metrics = description.routes.iter().find(|route| route.request.line() == "GET /metrics");
    let metrics = &metrics.ok_or("the description has no `GET /metrics`")?.request;
    for (_, metric) in &description.dependencies {
        let is_up = |line: &str| line.contains(metric) && line.ends_with(" 1");
        until(&format!("{metric} is 1"), async || {
            client.ok(metrics.clone()).await.is_ok_and(|all| all.text().lines().any(is_up))
        })
        .await;
    }
    Ok(())
}

fn option(kind: Dependency, port: u16, Trust { host, authority }: Trust) -> String {
    if kind == Dependency::Postgres {
        let query = format!("sslmode=verify-full&sslrootcert={authority}");
        format!("--store=postgres://{USER}@{host}:{port}/postgres?{query}")
    } else {
        format!("--redis=rediss://{host}:{port}?ca_file={authority}")
    }
}

fn create_certificates(directory: &Path) -> Result {
    let signed = "-CA ours.crt -CAkey ours.key -addext subjectAltName=IP:127.0.0.1 \
                  -addext basicConstraints=CA:FALSE";

    for (name, options) in [("ours", ""), ("foreign", ""), ("server", signed)] {
        let arguments = format!(
            "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN={name} \
             -keyout {name}.key -out {name}.crt {options}"
        );
        output(Command::new("openssl").args(arguments.split_whitespace()).current_dir(directory))?;
    }
    Ok(())
}
