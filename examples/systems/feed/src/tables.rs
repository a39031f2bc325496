//! All statements, for SQLite and PostgreSQL. `schema.sql` describes the tables.

mod database;
pub(crate) mod demo;
mod lists;
pub(crate) mod media;
mod notifications;
pub(crate) mod people;
mod posts;
pub(crate) mod publish;
pub(crate) mod reactions;
mod settings;
pub(crate) mod timelines;

use common::Schema;

pub(crate) use database::{Change, Changed, Tables, Write};
pub(crate) use lists::{List, Window};
pub(crate) use media::Media;
pub(crate) use notifications::NOTIFICATION_KINDS;
pub(crate) use people::Person;
pub(crate) use posts::{Content, Post};
pub(crate) use reactions::Reaction;

pub(crate) const SCHEMA: Schema =
    Schema::new("feed", &[include_str!("schema.sql"), REFERENCED_OBJECTS]);

/// The objects that a backup must contain.
const REFERENCED_OBJECTS: &str =
    "create view referenced_objects as select name from media where content_type is not null";
