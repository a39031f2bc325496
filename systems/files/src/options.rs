//! The command line.

use std::time::Duration;

use common::accounts::AccountOptions;
use common::options::size;
use voussoir::duration;

/// A file storage service with versions and deduplication that speaks WebDAV.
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
    /// Space for the files and versions of each user
    #[arg(long, value_name = "SIZE", default_value = "20GB", value_parser = size)]
    pub quota: u64,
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

/// The options that transactions need.
pub(crate) struct Policy {
    pub(crate) quota: u64,
    pub(crate) keep_uploads: Duration,
    pub(crate) keep_purged: Duration,
    /// Distinguishes this database from its restored backups.
    pub(crate) epoch: String,
}
