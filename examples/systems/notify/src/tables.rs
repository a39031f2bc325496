//! All statements. `schema.sql` has the tables.

mod columns;
pub(crate) mod deliveries;
pub(crate) mod digests;
pub(crate) mod held;
pub(crate) mod inbox;
pub(crate) mod people;
pub(crate) mod templates;
pub(crate) mod upkeep;

pub(crate) use columns::Record;

pub(crate) const SCHEMA: common::Schema =
    common::Schema::new("notify", &[include_str!("schema.sql")]);
