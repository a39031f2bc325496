//! All statements.

pub(crate) mod comments;
mod common;
pub(crate) mod likes;
pub(crate) mod queues;
pub(crate) mod steps;
pub(crate) mod subscriptions;
mod turns;
pub(crate) mod uploads;
pub(crate) mod videos;

pub(crate) const SCHEMA: service::Schema =
    service::Schema::new("video", &[include_str!("schema.sql"), turns::TABLE]);
