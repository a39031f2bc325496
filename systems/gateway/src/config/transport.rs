//! The configuration sections about connections: `[health]`, `[timeouts]`, and `[bounds]`.

use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use http::Uri;
use serde::Deserialize;
use voussoir::duration;

use super::error::InvalidOption;
use super::value;

/// `[health]`: the active health checks.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Health {
    /// The kind of check to run.
    #[serde(rename = "type")]
    pub kind: CheckType,
    /// The `Host` header of the checks. It defaults to the host in the upstream's URL.
    #[serde(default, deserialize_with = "value::authority")]
    pub host: Option<String>,
    /// The path that the checks request.
    #[serde(deserialize_with = "value::path")]
    pub path: Uri,
    /// The time between two checks.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub interval: Duration,
    /// The time after which an unanswered check counts as failed.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub timeout: Duration,
    /// The number of failed checks in a row that make an upstream unhealthy.
    pub unhealthy_after: NonZero<u32>,
    /// The number of successful checks in a row that make an upstream healthy again.
    pub healthy_after: NonZero<u32>,
}

/// The kind of a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckType {
    /// A `GET` request, which must get a status below 500.
    Http,
    /// A TCP connection attempt, which must succeed.
    Tcp,
    /// The gRPC health checking protocol.
    Grpc,
    /// No check.
    Off,
}

/// `[timeouts]`: the timeouts.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Timeouts {
    /// The time limit for connecting to an upstream.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub connect: Duration,
    /// The time limit from the end of a request until its response headers arrive.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub response: Duration,
    /// The longest allowed pause in a response body. Event streams and gRPC responses are exempt.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub response_body: Duration,
    /// How long a busy HTTP/2 connection to an upstream may be silent before the gateway pings it.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub ping: Duration,
    /// The time in which a client must send the headers of its next request.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub request_head: Duration,
    /// How far a buffered request body may fall behind the minimum rate, `bounds.upload_rate`, and
    /// so also its longest allowed pause. A streamed body may pause for this long or for
    /// `response`, whichever is longer.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub request_body: Duration,
    /// The longest that a client may pause while it reads a response.
    #[serde(deserialize_with = "duration::positive::deserialize")]
    pub send: Duration,
    /// The time that in-flight requests have to finish when the gateway stops (graceful shutdown).
    #[serde(with = "duration")]
    pub shutdown: Duration,
    /// How long the gateway keeps accepting connections after it was asked to stop.
    #[serde(with = "duration")]
    pub shutdown_delay: Duration,
}

/// `[bounds]`: limits on the sizes, connections, memory, and disk space that clients may use.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bounds {
    /// The maximum number of open connections.
    pub connections: usize,
    /// The maximum number of open connections, and of in-flight requests, for one client address.
    /// Trusted proxies are exempt.
    pub per_client: NonZero<usize>,
    /// The minimum rate of a buffered request body, in bytes per second.
    pub upload_rate: u32,
    /// The maximum size of the request line and headers, in bytes.
    pub head: usize,
    /// The maximum size of a request body, in bytes.
    pub body: u64,
    /// The flow-control window of an HTTP/2 upload, in bytes. By default, 1 MiB if all routes
    /// buffer their requests, and otherwise 64 KiB.
    pub upload_window: Option<u32>,
    /// The memory limit for the transcoded requests of all clients together, in bytes.
    pub transcode_memory: u64,
    /// The memory limit for the transcoded requests of one client address, in bytes. It applies
    /// only while more than three quarters of `transcode_memory` are in use.
    pub transcode_memory_per_client: u64,
    /// The limit on the temporary files of all clients together, in bytes.
    pub disk: u64,
    /// The limit on the temporary files of one address, in bytes.
    pub disk_per_client: u64,
    /// The directory for temporary files. By default, `TMPDIR`, or else `/var/tmp` or `/tmp`.
    pub temp_directory: Option<PathBuf>,
}

impl Bounds {
    pub(crate) const MIN_UPLOAD_WINDOW: u32 = 64 << 10;
    pub(crate) const MAX_UPLOAD_WINDOW: u32 = 1 << 20;

    /// Checks that a temporary file can be created, unless `disk` or `disk_per_client` is 0.
    pub(crate) fn check_temp_directory(&self) -> Result<(), InvalidOption> {
        if self.disk == 0 || self.disk_per_client == 0 {
            return Ok(());
        }

        let directory = self.temp_directory();
        tempfile::tempfile_in(&directory).map(drop).map_err(|error| {
            let message = format!(
                "cannot create a temporary file in `{}`: {}: expected a writable directory",
                directory.display(),
                error.kind()
            );
            InvalidOption::new("bounds.temp_directory", message)
        })
    }

    pub(crate) fn temp_directory(&self) -> PathBuf {
        self.temp_directory.clone().unwrap_or_else(|| {
            // Prefer `/var/tmp`, because many operating systems keep `/tmp` in memory, and the
            // purpose of the temporary files is to save memory.
            let is_unset = cfg!(unix) && std::env::var_os("TMPDIR").is_none();
            if is_unset && tempfile::tempfile_in("/var/tmp").is_ok() {
                "/var/tmp".into()
            } else {
                std::env::temp_dir()
            }
        })
    }
}
