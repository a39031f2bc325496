//! The command line.

use clap::Parser;
use url::Url;
use voussoir::ratelimit::Limit;

/// A URL shortener.
#[derive(Clone, Debug, Parser)]
#[command(name = "shortener", version)]
pub struct Options {
    /// Options of every system.
    #[command(flatten)]
    pub service: common::Options,
    /// Start of short URLs, such as `https://sho.rt` [default: the address that the client used]
    #[arg(long, value_name = "URL")]
    pub public_url: Option<Url>,
    /// How many links a client without the key may create; repeat it for several limits
    #[arg(long, value_name = "LIMIT", default_values = ["60/min burst 60", "1000/day"])]
    pub limit: Vec<Limit>,
    /// How many links all clients without the key may have together
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    pub max_public_links: u32,
    /// How many of the newest clicks keep their details, such as the referrer; older ones are only counted
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    pub keep_clicks: u32,
    /// Key for the team page and the API of Shlink, which are closed without one
    #[arg(long, value_name = "KEY", env = "API_KEY", hide_env_values = true)]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub api_key: Option<String>,
    /// Allow only clients with the key to create links and read statistics
    #[arg(long, requires = "api_key")]
    pub private: bool,
}
