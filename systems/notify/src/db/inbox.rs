//! In-app messages, which are deliveries with a sequence number that increases for each user.

use std::collections::{BTreeSet, HashMap};

use common::db::{self, Db, FromRow, Row, Tx, sql};

use super::Result;
use crate::delivery::{Delivery, DeliveryId};
use crate::inbox::{Cursor, Seq};
use crate::user::UserName;

struct Message(Cursor, Delivery);

impl FromRow for Message {
    fn from_row(row: &Row) -> Result<Self> {
        Ok(Self(Cursor::from_row(row)?, Delivery::from_row(row)?))
    }
}

/// Returns the user's next sequence number. The user's row stays locked until the commit, so the
/// numbers become visible in order.
pub(crate) async fn next_seq(tx: &mut Tx, user: &UserName) -> Result<Seq> {
    tx.one(sql!(
        "insert into users(name, last_seq) values (:user, now_ms())
         on conflict(name) do update
         set last_seq = greatest(users.last_seq + 1, users.closed_seq + 1, now_ms())
         returning last_seq",
        user
    ))
    .await
}

pub(crate) async fn add(tx: &mut Tx, id: &DeliveryId, seq: Seq) -> Result<()> {
    let update = sql!("update deliveries set state = 'sent', seq = :seq where id = :id", seq, id);
    tx.execute(update).await.map(drop)
}

/// Returns a sequence number that separates the past and future messages of `users`. Their
/// committed messages have at most this number, and their future messages get higher numbers.
///
/// To do so, it raises each user's `closed_seq`. That update waits for the transactions that have
/// already taken a number, and forces later transactions to take a higher number.
pub(crate) async fn close(db: &Db, users: &BTreeSet<&UserName>) -> Result<Seq> {
    let select = "select coalesce(max(last_seq), 0) from users where name in :users";
    let last: Seq = db.one(sql!(select, users = db::list(users))).await?;

    // `users` is sorted, so concurrent calls lock the rows in the same order and cannot deadlock.
    let update = sql!(
        "insert into users(name, closed_seq) values :rows
         on conflict(name) do update
         set closed_seq = greatest(users.closed_seq, excluded.closed_seq)",
        rows = db::rows(users.iter().map(|user| (user, last)))
    );

    db.execute(update).await?;
    Ok(last)
}

/// Returns the latest message of each user who has any.
pub(crate) async fn latest(db: &Db, users: &[UserName]) -> Result<HashMap<UserName, Cursor>> {
    let select = sql!(
        "select name, seq, at from users join deliveries on recipient = name and seq = last_seq
         where name in :users",
        users = db::list(users)
    );
    let rows: Vec<(UserName, Seq, i64)> = db.all(select).await?;
    Ok(rows.into_iter().map(|(user, seq, at)| (user, Cursor { seq, at })).collect())
}

/// Returns up to `count` of the user's messages in order, starting at the sequence number `from`.
pub(crate) async fn page(
    db: &Db,
    user: &UserName,
    from: Seq,
    count: u32,
) -> Result<Vec<(Cursor, Delivery)>> {
    let select = sql!(
        "select * from deliveries where recipient = :user and seq >= :from
         order by seq limit :count",
        user,
        from,
        count
    );
    let messages: Vec<Message> = db.all(select).await?;
    Ok(messages.into_iter().map(|Message(cursor, delivery)| (cursor, delivery)).collect())
}

/// Skips the user's `skipped` newest messages, and returns the cursor of the next older one.
pub(crate) async fn newest(db: &Db, user: &UserName, skipped: u32) -> Result<Option<Cursor>> {
    db.optional(sql!(
        "select seq, at from deliveries where recipient = :user and seq > 0
         order by seq desc limit 1 offset :skipped",
        user,
        skipped
    ))
    .await
}

/// Finds the user's first message with a timestamp of `time` or later, and returns the cursor of
/// the message before it. If all messages are older than `time`, returns the cursor of the last
/// one. "First" and "last" go by sequence number, because the timestamps are not strictly in the
/// same order.
pub(crate) async fn before(db: &Db, user: &UserName, time: i64) -> Result<Option<Cursor>> {
    db.optional(sql!(
        "select seq, at from deliveries
         where recipient = :user and seq > 0 and seq < coalesce(
             (select min(seq) from deliveries where recipient = :user and seq > 0 and at >= :time),
             :beyond_all
         )
         order by seq desc limit 1",
        user,
        time,
        beyond_all = i64::MAX
    ))
    .await
}

/// Returns the last message whose number is at most `seq`.
pub(crate) async fn up_to(db: &Db, user: &UserName, seq: Seq) -> Result<Option<Cursor>> {
    db.optional(sql!(
        "select seq, at from deliveries where recipient = :user and seq > 0 and seq <= :seq
         order by seq desc limit 1",
        user,
        seq
    ))
    .await
}

pub(crate) async fn find(db: &Db, id: &DeliveryId) -> Result<Option<(UserName, Seq)>> {
    db.optional(sql!("select recipient, seq from deliveries where id = :id and seq > 0", id)).await
}
