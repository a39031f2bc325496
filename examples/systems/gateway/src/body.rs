//! The bodies of requests, and the limits on their speed.

pub(crate) mod min_rate;
pub(crate) mod request;
pub(crate) mod upload_progress;
