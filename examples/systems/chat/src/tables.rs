//! All statements.
//!
//! Each write begins with the row of its conversation, which stays locked until the commit. So the messages
//! of a conversation and the changes of its members become visible in one order.

pub(crate) mod attachments;
pub(crate) mod conversations;
mod entries;
pub(crate) mod members;
pub(crate) mod messages;

use common::Schema;

pub(crate) const SCHEMA: Schema =
    Schema::new("chat", &[include_str!("schema.sql"), ATTACHMENT_OWNERS, REFERENCED_OBJECTS]);

/// The objects that a backup must contain.
const REFERENCED_OBJECTS: &str =
    "create view referenced_objects as select 'attachments/' || id as name from attachments";

/// Older attachments have no owner, and count for no quota.
const ATTACHMENT_OWNERS: &str = "alter table attachments add column owner text;
                                 alter table attachments add column size bigint;";
