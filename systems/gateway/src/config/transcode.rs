//! The `transcode` option of a route, which translates JSON requests into gRPC calls.

use std::path::PathBuf;

use serde::Deserialize;

/// The gRPC API that a route offers as JSON.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub struct Transcode {
    /// The file that `protoc --include_imports --descriptor_set_out` has written.
    pub descriptor_set: PathBuf,
    /// The full names of the services to offer, such as `library.Library`. By default, all services
    /// are offered.
    #[serde(default)]
    pub services: Vec<String>,
    /// Whether clients can also call all methods of these services with gRPC.
    #[serde(default)]
    pub forward_grpc: bool,
    /// Whether unknown fields and query parameters are ignored. Otherwise, they get status 400.
    #[serde(default)]
    pub ignore_unknown: bool,
    /// Whether responses also have the fields with default values, such as `0` and `[]`.
    #[serde(default)]
    pub emit_defaults: bool,
    /// Whether responses use the field names from the `.proto` file, such as `page_count`, instead
    /// of `pageCount`.
    #[serde(default)]
    pub proto_names: bool,
    /// The largest request body, and the largest message in each direction, in bytes.
    #[serde(default = "default_max_message")]
    pub max_message: usize,
    /// The maximum number of JSON values in a request body.
    #[serde(default = "default_max_values")]
    pub max_values: usize,
}

/// Returns 4 MiB, which is also the default limit in gRPC servers.
fn default_max_message() -> usize {
    4 << 20
}

fn default_max_values() -> usize {
    20_000
}
