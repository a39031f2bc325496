//! The two tables with one row: `state` and `keys`.

use common::db::{self, Db, Tx, sql};

use super::Result;

const DAY: i64 = 86_400_000;

db::id!(
    /// A number that grows with each command of the operator.
    pub(crate) Version
);

impl Version {
    /// The version of a node that has read nothing yet.
    pub(crate) const NONE: Self = Self(-1);
}

pub(crate) async fn version(db: &Db) -> Result<Version> {
    db.one(sql!("select version from state")).await
}

/// Makes all nodes read the blocklist and build a new index.
pub(crate) async fn raise_version(tx: &mut Tx) -> Result<()> {
    tx.execute(sql!("update state set version = version + 1")).await.map(drop)
}

/// Returns `true` to one node per day.
pub(crate) async fn claim_daily_expiry(db: &Db, now: i64) -> Result<bool> {
    // A time in the future counts as now. Otherwise, nothing would expire until then.
    db.execute(sql!("update state set expired_at = :now where expired_at > :now", now)).await?;

    let claim = "update state set expired_at = :now where expired_at <= :yesterday";
    Ok(db.execute(sql!(claim, now, yesterday = now - DAY)).await? == 1)
}

/// Returns the fingerprint of the database's secret. The first node's `proposal` becomes that fingerprint.
pub(crate) async fn fingerprint(db: &Db, proposal: i64) -> Result<i64> {
    // A read comes first, so that a node also starts on a full disk.
    let select = || sql!("select hash from keys");
    if let Some(fingerprint) = db.optional(select()).await? {
        return Ok(fingerprint);
    }

    let insert = "insert into keys(id, hash) values (0, :proposal) on conflict do nothing";
    db.execute(sql!(insert, proposal)).await?;
    db.one(select()).await
}
