//! The command line.

use std::time::Duration;

use common::accounts::AccountOptions;
use common::options::size;
use voussoir::duration;
use voussoir::ratelimit::Limit;

/// A file storage with versions and deduplication that speaks WebDAV.
#[derive(Clone, Debug, clap::Parser)]
#[command(version)]
pub struct Options {
    /// The options of all systems.
    #[command(flatten)]
    pub service: common::Options,
    /// The options for accounts.
    #[command(flatten)]
    pub accounts: AccountOptions,
    /// The place for chunks.
    #[command(flatten)]
    pub objects: common::objects::Options,
    /// Space for the files and versions of each person
    #[arg(long, value_name = "SIZE", default_value = "20GB", value_parser = size)]
    pub quota: u64,
    /// Requests that a person or a visitor of links may send to one node
    #[arg(long, value_name = "LIMIT", default_value = "2000/s burst 10000")]
    pub limit: Limit,
    /// Memory for chunks that were downloaded
    #[arg(long, value_name = "SIZE", default_value = "128MB", value_parser = size)]
    pub cache: u64,
    /// Time for which an upload can be resumed
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = duration::parse)]
    pub keep_uploads: Duration,
    /// Time for which the chunks of purged versions stay, so that backups of the database are complete
    #[arg(long, value_name = "DURATION", default_value = "720h", value_parser = duration::parse)]
    pub keep_purged: Duration,
    /// Check all chunks, name the versions that are damaged, and exit. The system may be running
    #[arg(long)]
    pub verify: bool,
    /// Make devices list their files again. Use it once after you restore a copy that --backup did not write
    #[arg(long)]
    pub new_epoch: bool,
}
