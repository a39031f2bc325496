//! The command line.

use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;

use crate::catalog;

/// All example systems behind one gateway.
#[derive(Debug, clap::Parser)]
#[command(version)]
pub(crate) struct Options {
    /// Loopback address on which the gateway serves the arcade's page and all systems
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:8080")]
    #[arg(value_parser = local)]
    pub(crate) listen: SocketAddr,
    /// Loopback address of the gateway's console
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:9090")]
    #[arg(value_parser = local)]
    pub(crate) console: SocketAddr,
    /// Directory in which the arcade creates its own data directory, named arcade
    #[arg(long, value_name = "DIRECTORY", default_value = "data")]
    data: PathBuf,
    /// Option to pass to one system, such as chat.listen=127.0.0.1:7801 or feed.no-demo. Can be
    /// repeated
    #[arg(long, value_name = "SYSTEM.OPTION=VALUE", value_parser = setting)]
    set: Vec<(&'static str, String)>,
    /// File to which the gateway logs each request as one line of JSON, including its trace id
    #[arg(long, value_name = "FILE")]
    pub(crate) log_requests: Option<String>,
}

impl Options {
    /// Returns the arcade's own data directory, which shares no files with systems that run outside
    /// the arcade.
    pub(crate) fn directory(&self) -> PathBuf {
        self.data.join("arcade")
    }

    /// Returns the options that `--set` gives to a system, as `OPTION=VALUE` or `OPTION`.
    pub(crate) fn of(&self, system: &str) -> Vec<String> {
        self.set.iter().filter(|(name, _)| *name == system).map(|(_, it)| it.clone()).collect()
    }
}

/// Parses an IPv4 loopback address. Other addresses are rejected, because the key-value store's
/// page has no password.
fn local(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.parse().ok().filter(|address: &SocketAddrV4| address.ip().is_loopback());
    address
        .map(Into::into)
        .ok_or("expected a loopback address of IPv4 and a port, such as 127.0.0.1:8081")
}

fn setting(text: &str) -> Result<(&'static str, String), String> {
    let expected = "expected SYSTEM.OPTION=VALUE, such as chat.listen=127.0.0.1:7801";
    let (system, option) = text.split_once('.').ok_or(expected)?;
    Ok((catalog::find(system)?.name, option.to_owned()))
}
