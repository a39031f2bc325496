//! All statements.

pub(crate) mod comments;
pub(crate) mod likes;
mod parts;
pub(crate) mod queues;
pub(crate) mod steps;
pub(crate) mod subscriptions;
mod turns;
pub(crate) mod uploads;
pub(crate) mod videos;

pub(crate) const SCHEMA: common::Schema =
    common::Schema::new("video", &[include_str!("schema.sql"), turns::TABLE, REFERENCED_OBJECTS]);

/// The objects that a backup must contain: the directory of each published video.
const REFERENCED_OBJECTS: &str = "create view referenced_objects as \
     select 'videos/' || id || '/' || attempt as name from videos where state = 'ready'";
