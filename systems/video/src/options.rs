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
    /// The options of all systems.
    #[command(flatten)]
    pub service: common::Options,
    /// The options for accounts.
    #[command(flatten)]
    pub accounts: AccountOptions,
    /// The place for originals and segments.
    #[command(flatten)]
    pub objects: common::objects::Options,
    /// Changes per user and node, such as new uploads, likes, and comments
    #[arg(long, value_name = "LIMIT", default_value = "60/min burst 120")]
    pub limit: Limit,
    /// Space for the videos of each user
    #[arg(long, value_name = "SIZE", default_value = "20GB", value_parser = size)]
    pub quota: u64,
    /// Speed at which a node sends to one viewer, in kbit/s. 0 means no limit
    #[arg(long, value_name = "KBIT", default_value_t = 100_000)]
    pub bandwidth: u32,
    /// Memory for segments
    #[arg(long, value_name = "SIZE", default_value = "256MB", value_parser = size)]
    pub cache: u64,
    /// Number of long videos that this node transcodes concurrently. With 0, it transcodes nothing and needs no ffmpeg
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub workers: u8,
    /// Number of short videos that this node transcodes concurrently, in addition to the long ones
    #[arg(long, value_name = "NUMBER", default_value_t = 4, value_parser = value_parser!(u8).range(1..))]
    pub express_workers: u8,
    /// Time that ffmpeg may take for one video
    #[arg(long, value_name = "DURATION", default_value = "4h", value_parser = voussoir::duration::parse)]
    pub time_limit: Duration,
    /// Memory that ffmpeg may take for one video. The default is enough for 4K
    #[arg(long, value_name = "SIZE", default_value = "4GB", value_parser = size)]
    pub memory_limit: u64,
    /// Number of attempts before a publication is undone. The default covers half an hour
    #[arg(long, value_name = "NUMBER", default_value_t = 10, value_parser = value_parser!(u32).range(1..))]
    pub attempts: u32,
    /// Address of the system feed, which gets a post for each new video [default: no posts]
    #[arg(long, value_name = "URL", requires = "feed_token")]
    pub feed: Option<Url>,
    /// Token of a service account of feed
    #[arg(long, value_name = "TOKEN", env = "FEED_TOKEN", hide_env_values = true)]
    pub feed_token: Option<String>,
}
