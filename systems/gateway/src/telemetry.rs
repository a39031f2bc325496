//! What operators see: metrics, the access log, warnings, and the most recent requests.

pub(crate) mod access_log;
pub(crate) mod log_entry;
pub(crate) mod metrics;
pub(crate) mod recent_requests;
pub(crate) mod request_metrics;
pub(crate) mod upstream_status;
pub(crate) mod warnings;
