//! The command line.

use std::time::Duration;

use common::accounts::AccountOptions;
use voussoir::ratelimit::Limit;

/// A news feed for Mastodon clients.
#[derive(Clone, Debug, clap::Parser)]
#[command(version)]
pub struct Options {
    /// The options that most systems share.
    #[command(flatten)]
    pub service: common::Options,
    /// The options that say where images and videos are stored.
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
    /// Follower count at or above which an author's new posts are pulled (fan-out on read) instead
    /// of pushed [default: the stored value, initially 10000]
    #[arg(long, value_name = "NUMBER")]
    pub pull_from: Option<u32>,
    /// Rate limit for each user's changes, such as posts and likes. An upload counts as 10 changes
    #[arg(long = "limit", value_name = "LIMIT", default_value = "60/min burst 300")]
    pub rate_limit: Limit,
    /// Maximum total size of each user's images and videos, such as 500MB
    #[arg(long, value_name = "SIZE", default_value = "1GB", value_parser = common::options::size)]
    pub quota: u64,
    /// How long to wait for the ranking before sending the feed in chronological order, such as
    /// 500ms
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "200ms",
        value_parser = voussoir::duration::parse
    )]
    pub ranking_timeout: Duration,
    /// Rebuild all timelines from the posts and follows, and then start
    #[arg(long)]
    pub rebuild: bool,
}
