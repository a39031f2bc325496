//! All statements. Reads are functions, and changes are methods of `Write`.
//!
//! Each write begins with the row of its owner, which stays locked until the commit. So the changes of one tree
//! become visible in the order of their numbers, and no chunk is deleted while a write looks at it.

pub(crate) mod chunks;
pub(crate) mod contents;
pub(crate) mod entry;
pub(crate) mod files;
pub(crate) mod locks;
pub(crate) mod shares;
mod subtrees;
pub(crate) mod versions;
pub(crate) mod write;

use common::store::StoreError;
use common::{Schema, Store, accounts};

const TABLES: Schema = Schema::new("files", &[include_str!("schema.sql"), REFERENCED_OBJECTS]);

/// The objects that a backup must contain.
const REFERENCED_OBJECTS: &str = "create view referenced_objects as select object as name from chunks \
     where exists (select 1 from parts where parts.owner = chunks.owner and chunk = hash)";

/// Makes PostgreSQL sort paths by their bytes, as SQLite does. A folder is then a range of an index.
const BYTE_ORDER: Schema = Schema::new(
    "files-postgres",
    &[r#"alter table files alter column path type text collate "C";
         alter table versions alter column path type text collate "C";
         alter table shares alter column path type text collate "C";
         alter table locks alter column path type text collate "C";"#],
);

pub(crate) async fn open(url: &str) -> Result<Store, StoreError> {
    let mut schemas = vec![TABLES, accounts::SCHEMA];
    schemas.extend(url.starts_with("postgres").then_some(BYTE_ORDER));
    Ok(Store::open(url, &schemas).await?)
}
