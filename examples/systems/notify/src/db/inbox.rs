//! In-app messages: deliveries with a number that counts up for each user.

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

/// Returns the next number. The row stays locked until the commit, so the numbers become visible in order.
pub(crate) async fn next_seq(tx: &mut Tx, user: &UserName) -> Result<Seq> {
    tx.one(sql!(
        "insert into users(name, last_seq) values (:user, 1)
         on conflict(name) do update set last_seq = users.last_seq + 1
         returning last_seq",
        user
    ))
    .await
}

pub(crate) async fn add(tx: &mut Tx, id: &DeliveryId, seq: Seq) -> Result<()> {
    let update = sql!("update deliveries set state = 'sent', seq = :seq where id = :id", seq, id);
    tx.execute(update).await.map(drop)
}

/// Returns the latest number of each user who has any settings or messages.
pub(crate) async fn latest(db: &Db, users: &[UserName]) -> Result<Vec<(UserName, Seq)>> {
    db.all(sql!("select name, last_seq from users where name in :users", users = db::list(users)))
        .await
}

/// Returns the messages from a number on.
pub(crate) async fn page(
    db: &Db,
    user: &UserName,
    from: Seq,
    count: u32,
) -> Result<Vec<(Cursor, Delivery)>> {
    let select = sql!(
        "select * from deliveries where recipient = :user and seq >= :from order by seq limit :count",
        user,
        from,
        count
    );
    let messages: Vec<Message> = db.all(select).await?;
    Ok(messages.into_iter().map(|Message(cursor, delivery)| (cursor, delivery)).collect())
}

/// Returns the newest message but `skipped`.
pub(crate) async fn newest(db: &Db, user: &UserName, skipped: u32) -> Result<Option<Cursor>> {
    db.optional(sql!(
        "select seq, at from deliveries where recipient = :user and seq > 0 order by seq desc limit 1 offset :skipped",
        user,
        skipped
    ))
    .await
}

/// Returns the message after which all those since a time follow. Times are not strictly in the order of the numbers.
pub(crate) async fn before(db: &Db, user: &UserName, time: i64) -> Result<Option<Cursor>> {
    db.optional(sql!(
        "select seq, at from deliveries
         where recipient = :user and seq > 0 and seq < coalesce(
             (select min(seq) from deliveries where recipient = :user and seq > 0 and at >= :time), :beyond_all
         )
         order by seq desc limit 1",
        user,
        time,
        beyond_all = i64::MAX
    ))
    .await
}

pub(crate) async fn find(db: &Db, id: &DeliveryId) -> Result<Option<(UserName, Cursor)>> {
    let select = sql!("select recipient, seq, at from deliveries where id = :id and seq > 0", id);
    Ok(db.optional(select).await?.map(|(user, seq, at)| (user, Cursor { seq, at })))
}
