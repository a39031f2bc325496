//! The command line.

use std::time::Duration;

use clap::value_parser;
use common::accounts::AccountOptions;
use common::options::size;
use reqwest::Url;
use voussoir::ratelimit::Limit;

/// A video service: uploads with tus, and playback with HLS and DASH.
#[derive(Clone, Debug, clap::Parser)]
#[command(version)]
pub struct Options {
    /// The options that this system shares with most others.
    #[command(flatten)]
    pub service: common::Options,
    /// The options for accounts.
    #[command(flatten)]
    pub accounts: AccountOptions,
    /// Where originals and segments are stored.
    #[command(flatten)]
    pub objects: common::objects::Options,
    /// Rate limit for each user's changes on each node, such as new uploads, likes, and comments
    #[arg(long, value_name = "LIMIT", default_value = "60/min burst 120")]
    pub limit: Limit,
    /// Maximum total size of each user's videos
    #[arg(long, value_name = "SIZE", default_value = "20GB", value_parser = size)]
    pub quota: u64,
    /// Maximum bandwidth that a node gives one viewer, in kbit/s. 0 means no limit
    #[arg(long, value_name = "KBIT", default_value_t = 100_000)]
    pub bandwidth: u32,
    /// Size of the in-memory cache for segments
    #[arg(long, value_name = "SIZE", default_value = "256MB", value_parser = size)]
    pub cache: u64,
    /// Number of long videos that this node transcodes concurrently. With 0, it transcodes nothing
    /// and needs no ffmpeg
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub workers: u8,
    /// Number of short videos that this node transcodes concurrently, in addition to the long ones
    #[arg(long, value_name = "NUMBER", default_value_t = 4)]
    #[arg(value_parser = value_parser!(u8).range(1..))]
    pub express_workers: u8,
    /// Maximum time that ffmpeg can take for one video
    #[arg(long, value_name = "DURATION", default_value = "4h")]
    #[arg(value_parser = voussoir::duration::parse)]
    pub time_limit: Duration,
    /// Maximum memory that ffmpeg can use for one video. The default is enough for 4K
    #[arg(long, value_name = "SIZE", default_value = "4GB", value_parser = size)]
    pub memory_limit: u64,
    /// Number of attempts to process a video before it counts as failed and the processing steps
    /// are undone. The default of 10 keeps retrying for half an hour
    #[arg(long, value_name = "NUMBER", default_value_t = 10)]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    pub attempts: u32,
    /// URL of the `feed` service, which gets a post for each new video [default: no posts]
    #[arg(long, value_name = "URL", requires = "feed_token")]
    pub feed: Option<Url>,
    /// Token of a service account in the `feed` service
    #[arg(long, value_name = "TOKEN", env = "FEED_TOKEN", hide_env_values = true)]
    pub feed_token: Option<String>,
}
