//! The command line.

use std::time::Duration;

use common::accounts::AccountOptions;
use reqwest::Url;
use voussoir::ratelimit::Limit;

/// A chat server that speaks the protocol of Centrifugo.
#[derive(Clone, Debug, clap::Parser)]
#[command(version)]
pub struct Options {
    /// The options of all systems.
    #[command(flatten)]
    pub service: common::Options,
    /// The options for accounts.
    #[command(flatten)]
    pub accounts: AccountOptions,
    /// The place for attachments.
    #[command(flatten)]
    pub objects: common::objects::Options,
    /// Space for the attachments of each user
    #[arg(long, value_name = "SIZE", default_value = "1GB", value_parser = common::options::size)]
    pub quota: u64,
    /// Messages that a user may send to one node; repeat it for several limits
    #[arg(long, value_name = "LIMIT", default_values = ["5/s burst 50", "10000/day"])]
    pub limit: Vec<Limit>,
    /// Address of the system notify, which sends push messages [default: no push messages]
    #[arg(long, value_name = "URL", requires = "notify_token")]
    pub notify: Option<Url>,
    /// Token of a service account of notify
    #[arg(long, value_name = "TOKEN", env = "NOTIFY_TOKEN", hide_env_values = true)]
    pub notify_token: Option<String>,
    /// Time after which an undelivered message causes a push message
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = voussoir::duration::parse)]
    pub notify_after: Duration,
    /// Make apps reload their history. Use it once after you restore a copy that --backup did not write
    #[arg(long)]
    pub new_epoch: bool,
}
