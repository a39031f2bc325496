//! All code that depends on ffmpeg. It probes an original, and writes all files of a video into a
//! directory.

mod filters;
mod manifests;
mod probe;
mod process;
mod renditions;
mod scan;
mod source;
mod transcode;

pub(crate) use probe::probe;
pub(crate) use process::{Limits, ORIGINAL, is_installed};
pub(crate) use source::Source;
pub(crate) use transcode::transcode;
