//! The counter and the secret from which codes are made.

use std::ops::Range;

use common::db::{Db, sql};

use super::Result;

/// Returns the secret of the current epoch. The first node's `proposal` becomes that secret.
pub(crate) async fn secret(db: &Db, proposal: &str) -> Result<String> {
    // Older versions stored their only secret as `codes`. It is not carried over, because such a
    // database may be a restored backup.
    let epoch = db.identity().epoch;

    // A read comes first, so that a node also starts on a full disk.
    let select = || sql!("select value from secrets where name = :epoch", epoch);
    if let Some(secret) = db.optional(select()).await? {
        return Ok(secret);
    }

    db.execute(sql!(
        "insert into secrets(name, value) values (:epoch, :proposal) on conflict do nothing",
        epoch,
        proposal
    ))
    .await?;
    db.one(select()).await
}

/// Reserves the next `count` numbers.
pub(crate) async fn reserve(db: Db, count: u64) -> Result<Range<u64>> {
    let reserve = sql!(
        "insert into ranges(name, next) values ('urls', :count)
         on conflict(name) do update set next = ranges.next + :count
         returning next",
        count
    );
    let end: u64 = db.one(reserve).await?;
    Ok(end.saturating_sub(count)..end)
}
