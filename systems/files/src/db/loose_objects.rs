//! The `loose_objects` table lists stored objects that belong to no chunk, because they are being
//! written or are waiting to be deleted. An object gets a row before it is written, and a deleted
//! object keeps its row until the deletion is done. That way, a crash leaves no orphaned objects.

use common::db::{self, Db, sql};

use super::{Result, TreeTx};
use crate::ids::ObjectName;

/// The value of `delete_after` that makes a deletion irreversible, even if the clock jumps.
pub(crate) const CONDEMNED: i64 = 0;

pub(crate) async fn insert(
    tx: &mut TreeTx,
    objects: &[ObjectName],
    delete_after: i64,
) -> Result<()> {
    let rows = db::rows(objects.iter().map(|object| (object, delete_after)));
    let insert = sql!("insert into loose_objects(object, delete_after) values :rows", rows);
    tx.execute(insert).await.map(drop)
}

/// Removes an object from `loose_objects`, because a chunk now owns the object. Returns false if
/// the object is already marked for deletion.
pub(crate) async fn adopt(tx: &mut TreeTx, object: &ObjectName) -> Result<bool> {
    let delete =
        sql!("delete from loose_objects where object = :object and delete_after > 0", object);
    Ok(tx.execute(delete).await? == 1)
}

/// Marks an object for deletion, so that no chunk can adopt it anymore. Returns false if a chunk
/// has already adopted the object.
pub(crate) async fn condemn(db: &Db, object: &ObjectName) -> Result<bool> {
    let update = sql!("update loose_objects set delete_after = 0 where object = :object", object);
    Ok(db.execute(update).await? == 1)
}

/// Marks up to `limit` objects for deletion, and returns them. Picks only objects whose
/// `delete_after` time has passed, and whose names sort after `after`.
pub(crate) async fn condemn_due(
    db: &Db,
    after: &ObjectName,
    limit: usize,
) -> Result<Vec<ObjectName>> {
    db.all(sql!(
        "update loose_objects set delete_after = 0 where object in array(
             select object from loose_objects where delete_after <= now_ms() and object > :after
             order by object limit :limit for update skip locked)
         returning object",
        after,
        limit
    ))
    .await
}

pub(crate) async fn forget(db: &Db, objects: &[ObjectName]) -> Result<()> {
    let objects = db::list(objects);
    db.execute(sql!("delete from loose_objects where object in :objects", objects)).await.map(drop)
}
