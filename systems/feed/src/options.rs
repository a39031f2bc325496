//! The command line.

use std::time::Duration;

use common::accounts::AccountOptions;
use voussoir::ratelimit::Limit;

/// A news feed for Mastodon clients.
#[derive(Clone, Debug, clap::Parser)]
#[command(version)]
pub struct Options {
    /// The options of all systems.
    #[command(flatten)]
    pub service: common::Options,
    /// The place for images and videos.
    #[command(flatten)]
    pub objects: common::objects::Options,
    /// The options for accounts.
    #[command(flatten)]
    pub accounts: AccountOptions,
    /// Number of users that the demo creates in an empty database
    #[arg(long, env = "DEMO_USERS", value_name = "NUMBER", default_value_t = 25_000)]
    pub users: u32,
    /// Show posts and profiles only to users who have signed in
    #[arg(long)]
    pub members_only: bool,
    /// Number of followers from which new posts are pulled (fan-out on read) [default: as before, at first 10000]
    #[arg(long, value_name = "NUMBER")]
    pub pull_from: Option<u32>,
    /// Rate limit for the changes of each user, such as posts and likes. An upload counts as 10
    #[arg(long = "limit", value_name = "LIMIT", default_value = "60/min burst 300")]
    pub rate_limit: Limit,
    /// Space for the images and videos of each user
    #[arg(long, value_name = "SIZE", default_value = "1GB", value_parser = common::options::size)]
    pub quota: u64,
    /// Time for the ranking, after which the feed is sent in chronological order
    #[arg(long, value_name = "DURATION", default_value = "200ms", value_parser = voussoir::duration::parse)]
    pub ranking_timeout: Duration,
    /// Rebuild all timelines from the posts and follows, and then start
    #[arg(long)]
    pub rebuild: bool,
}
