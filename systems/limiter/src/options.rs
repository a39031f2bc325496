//! The command line.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use common::ServerOptions;
use voussoir::duration;
use voussoir::redis::WhenDown;

const TRUST: &str = "Networks of the proxies and services that may check limits, and whose \
    X-Forwarded-For header is trusted";

const CONNECTIONS: &str = "Maximum number of connections from one machine, to both ports together";

/// A rate limiter for proxies and Redis clients.
#[derive(Clone, Debug, clap::Parser)]
#[command(name = "limiter", version)]
#[command(mut_arg("trust", |trust| trust.default_values(["127.0.0.1/32", "::1/128"]).help(TRUST)))]
#[command(mut_arg("client_connections", |count| count.default_value("16384").help(CONNECTIONS)))]
pub struct Options {
    /// Address to listen on for HTTP requests from proxies, and for the web page
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:7300")]
    pub listen: SocketAddr,
    /// Address to listen on for Redis clients
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:7310")]
    pub resp: SocketAddr,
    /// Path of the TOML file with the rules, which SIGHUP reloads [default: example rules]
    #[arg(long, value_name = "FILE")]
    pub rules: Option<PathBuf>,
    /// URL of a Redis server through which several nodes share their limits, such as `redis://host`
    #[arg(long, value_name = "URL")]
    pub redis: Option<String>,
    /// How long a check waits for Redis, such as `50ms` or `2s`
    #[arg(long, value_name = "DURATION", default_value = "50ms", value_parser = duration::parse)]
    pub redis_timeout: Duration,
    /// What to do if Redis does not respond: `allow`, `deny`, or `local:N` to count locally and
    /// allow one Nth of each limit
    #[arg(long, value_name = "CHOICE", default_value = "local:1", value_parser = when_down)]
    pub when_down: WhenDown,
    /// The HTTP server's per-client limits.
    #[command(flatten)]
    pub server: ServerOptions,
}

fn when_down(text: &str) -> Result<WhenDown, &'static str> {
    match (text, text.strip_prefix("local:").map(str::parse)) {
        ("allow", _) => Ok(WhenDown::Allow),
        ("deny", _) => Ok(WhenDown::Deny),
        (_, Some(Ok(nodes @ 1..))) => Ok(WhenDown::Local { nodes }),
        _ => Err("expected allow, deny, or local:N with the number of nodes"),
    }
}
