//! The statements for the database.

pub(crate) mod clicks;
pub(crate) mod links;
pub(crate) mod reports;
pub(crate) mod tags;

use common::Schema;

pub(crate) const SCHEMA: Schema =
    Schema::new("shortener", &[include_str!("schema/1.sql"), include_str!("schema/2.sql")]);
