//! The command line.

use clap::Parser;
use url::Url;
use voussoir::ratelimit::Limit;

/// A URL shortener.
#[derive(Clone, Debug, Parser)]
#[command(name = "shortener", version)]
pub struct Options {
    /// The options that most systems share.
    #[command(flatten)]
    pub service: common::Options,
    /// Base URL of the short links, such as `https://sho.rt` [default: the address that the client
    /// used]
    #[arg(long, value_name = "URL")]
    pub public_url: Option<Url>,
    /// Rate limit for creating links, for each client without the API key; repeat the option to
    /// combine several limits
    #[arg(long, value_name = "LIMIT", default_values = ["60/min burst 60", "1000/day"])]
    pub limit: Vec<Limit>,
    /// Maximum total number of links from clients without the API key
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    pub max_public_links: u32,
    /// Number of most recent clicks whose details, such as the referrer, are kept; older clicks are
    /// only counted
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    pub keep_clicks: u32,
    /// Secret key for the team page and the Shlink API, which cannot be used without one
    #[arg(long, value_name = "KEY", env = "API_KEY", hide_env_values = true)]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub api_key: Option<String>,
    /// Allow only clients with the API key to create links and read statistics
    #[arg(long, requires = "api_key")]
    pub private: bool,
}
