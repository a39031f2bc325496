//! The command line and the environment with which a system starts.

use std::env::current_exe;
use std::path::PathBuf;
use std::process::Stdio;

use common::Error;
use gateway::Gateway;
use tokio::process::Command;

use crate::catalog::{CALLS, Entry};
use crate::options::Options;
use crate::secrets::Secrets;
use crate::{child, routing};

pub(crate) struct Launch {
    program: PathBuf,
    /// The command-line options without their leading `--`, each as `OPTION=VALUE` or `OPTION`.
    options: Vec<String>,
    /// The environment variables. Secrets are passed this way, because every user of the machine
    /// can read a process's command line.
    environment: Vec<(String, String)>,
    /// The names of the environment variables that select the system's database and Redis server,
    /// such as `CHAT_STORE`. We remove them from the system's environment, so that it does not
    /// write demo data to servers that were configured for use outside the arcade.
    server_variables: [String; 2],
}

impl Launch {
    pub(crate) fn new(
        Entry { name, port, .. }: &Entry,
        options: &Options,
        secrets: &Secrets,
        gateway: &Gateway,
    ) -> Result<Self, Error> {
        let mut defaults = vec![
            format!("listen=127.0.0.1:{port}"),
            format!("register={}", routing::cluster_url(gateway, name)),
            format!("trust={}", routing::GATEWAY_NETWORK),
        ];

        let environment = [
            (child::VARIABLE, (*name).to_owned()),
            (child::ADDRESS, gateway.address().to_string()),
            ("REGISTER_TOKEN", secrets.clusters[name].clone()),
            ("DEMO_PASSWORD", secrets.password.clone()),
            ("API_KEY", secrets.api_key.clone()),
        ];
        let mut environment = environment.map(|(name, value)| (name.to_owned(), value)).to_vec();
        if let Some(token) = secrets.tickets.get(name) {
            environment.push((child::TICKET_TOKEN.to_owned(), token.clone()));
        }

        // `limiter` stores nothing on disk, so it gets no data directory.
        if *name != "limiter" {
            defaults.push(format!("data={}", options.directory().join(name).display()));
        }
        for (caller, callee) in CALLS {
            let token = &secrets.callers[caller];
            if name == caller {
                defaults.push(format!("{callee}={}", routing::path_url(gateway, callee)));
                environment.push((format!("{}_TOKEN", callee.to_uppercase()), token.clone()));
            } else if name == callee {
                environment.push(("SERVICE_TOKEN".to_owned(), format!("{caller}={token}")));
            }
        }

        let mut options = options.of(name);
        defaults.retain(|default| options.iter().all(|given| key(given) != key(default)));
        options.extend(defaults);

        let server_variables = ["store", "redis"].map(|it| format!("{name}_{it}").to_uppercase());
        Ok(Self { program: current_exe()?, options, environment, server_variables })
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.args(self.options.iter().map(|option| format!("--{option}")));
        command.envs(self.environment.iter().cloned());
        for variable in &self.server_variables {
            command.env_remove(variable);
        }

        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // Give the system its own process group, so that Ctrl-C reaches only the arcade. The arcade
        // can then stop the systems before it stops the gateway.
        #[cfg(unix)]
        command.process_group(0);
        command
    }

    /// Given an error such as `cannot listen on 127.0.0.1:7100: …`, returns the name of the option
    /// that sets this address. Returns `None` for any other error.
    pub(crate) fn option_of(&self, error: &str) -> Option<&'static str> {
        let (address, _) = error.strip_prefix("cannot listen on ")?.split_once(": ")?;
        // If the address is not the HTTP address (`--listen`), it must come from `--resp`. A
        // system's only other ports are the `--resp` port for Redis clients, and ports that are
        // derived from it.
        Some(if self.options.contains(&format!("listen={address}")) { "listen" } else { "resp" })
    }
}

fn key(option: &str) -> &str {
    option.split_once('=').map_or(option, |(key, _)| key)
}
