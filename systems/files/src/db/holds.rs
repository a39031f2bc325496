//! Holds, which keep the chunks of unfinished uploads from being garbage collected.

use common::db::{self, Db, sql};

use super::{Result, TreeTx};
use crate::hash::Hash;
use crate::ids::{Owner, UploadId};

/// The maximum number of chunks whose holds one transaction deletes.
const BATCH: usize = 5000;

/// The holds to [`delete`].
#[derive(Clone, Copy)]
pub(crate) enum Holds<'a> {
    All,
    Expired,
    Of(&'a UploadId),
}

/// Creates holds on these chunks for `upload`, or renews the expiry of existing holds. The hashes
/// must be distinct.
pub(crate) async fn insert(
    tx: &mut TreeTx,
    upload: &UploadId,
    hashes: impl Iterator<Item = &Hash>,
) -> Result<()> {
    let insert = sql!(
        "with held(hash) as (values :hashes)
         insert into holds(owner, hash, upload, expires)
         select :owner, hash, :upload, :now + :keep from held where true
         on conflict(owner, hash, upload) do update set expires = excluded.expires",
        hashes = db::rows(hashes.map(|hash| (hash,))),
        upload,
        keep = tx.policy.keep_uploads
    );
    tx.execute(insert).await.map(drop)
}

pub(crate) async fn extend(tx: &mut TreeTx, upload: &UploadId) -> Result<()> {
    let update = sql!(
        "update holds set expires = :now + :keep where owner = :owner and upload = :upload",
        upload,
        keep = tx.policy.keep_uploads
    );
    tx.execute(update).await.map(drop)
}

/// Removes an upload's holds on these chunks. A file version now uses the chunks, so they no longer
/// need a hold.
pub(crate) async fn settle(tx: &mut TreeTx, upload: &UploadId, hashes: &[Hash]) -> Result<()> {
    let delete = sql!(
        "delete from holds where owner = :owner and hash in :hashes and upload = :upload",
        upload,
        hashes = db::list(hashes)
    );
    tx.execute(delete).await.map(drop)
}

/// Deletes the selected holds on up to `BATCH` chunks, and returns the hashes of those chunks.
pub(crate) async fn delete(tx: &mut TreeTx, holds: Holds<'_>) -> Result<Vec<Hash>> {
    macro_rules! delete_where {
        ($condition:literal) => {
            concat!(
                "delete from holds where owner = :owner and ",
                $condition,
                " and hash in array(select hash from holds where owner = :owner and ",
                $condition,
                " limit :limit) returning hash"
            )
        };
    }

    let delete = match holds {
        Holds::All => sql!(delete_where!("true")),
        Holds::Expired => sql!(delete_where!("expires <= :now")),
        Holds::Of(upload) => sql!(delete_where!("upload = :upload"), upload),
    };
    tx.all(delete.bind("limit", &BATCH)).await
}

/// Returns the number and total size of the chunks that only unfinished uploads need.
pub(crate) async fn unfinished(db: &Db, owner: &Owner) -> Result<(u64, u64)> {
    db.one(sql!(
        concat!(
            "select count(*), cast(coalesce(sum(size), 0) as bigint) from chunks
             where owner = :owner and hash in array(select hash from holds where owner = :owner)
                 and not",
            chunk_is_used!()
        ),
        owner
    ))
    .await
}
