//! The demo: four small servers and six clients that run inside the gateway's process.

pub(crate) mod clients;
mod server;

use clap::ValueEnum;
use common::Error;
use serde::Serialize;
use tokio::sync::watch;

use crate::config::Config;
pub(crate) use server::Server;

/// The servers and clients of the demo.
#[derive(Debug)]
pub struct Demo {
    servers: Vec<Server>,
    pub(crate) traffic: watch::Sender<Traffic>,
}

/// How many requests the clients of the demo send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Traffic {
    /// No requests.
    Off,
    /// About 70 requests per second.
    Calm,
    /// Four times as many requests as `calm`.
    Busy,
}

impl Demo {
    /// Starts the servers `good`, `slow`, `flaky`, and `next` on free ports.
    ///
    /// # Errors
    ///
    /// Returns an error if no port is free.
    pub async fn start(traffic: Traffic) -> Result<Self, Error> {
        let mut servers = Vec::new();
        for (id, delay) in [("good", 3), ("slow", 40), ("flaky", 10), ("next", 3)] {
            servers.push(Server::start(id, delay).await?);
        }
        Ok(Self { servers, traffic: watch::Sender::new(traffic) })
    }

    /// Replaces `config` with the contents of `demo.toml`, but keeps its `listen`, `console`, and
    /// `redis` options.
    pub(crate) fn configure(&self, config: &mut Config) {
        let mut text = include_str!("demo/demo.toml").to_owned();
        for Server { id, address, .. } in &self.servers {
            text = text.replace(&format!("http://{id}"), &format!("http://{address}"));
        }

        let demo = Config::parse("demo.toml", &text).expect("the demo is valid");
        let Config { listen, console, redis, .. } = config.clone();
        *config = Config { redis, listen, console, ..demo };
    }

    /// Returns the server with this id.
    pub(crate) fn server(&self, id: &str) -> Option<&Server> {
        self.servers.iter().find(|server| server.id == id)
    }
}
