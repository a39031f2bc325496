//! Everything that knows ffmpeg: it examines an original, and writes all files of a video into a folder.

mod failure;
mod manifests;
mod probe;
mod process;
mod transcode;
mod versions;

pub(crate) use failure::Failure;
pub(crate) use probe::{Source, probe};
pub(crate) use process::{Limits, ORIGINAL, is_installed};
pub(crate) use transcode::transcode;
