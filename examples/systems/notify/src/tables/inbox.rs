//! In-app messages: deliveries with a number that counts up for each person.

use common::Store;
use common::jobs::Attempt;

use super::columns::{Record, Stored, records, select};
use super::deliveries;
use crate::delivery::{Delivery, State};

pub(crate) async fn add(store: &Store, job: Attempt, delivery: Delivery) -> Stored<()> {
    // The row stays locked until the commit, so the numbers become visible in order.
    let next = "insert into people(name, last_seq) values ($1, 1) \
                on conflict(name) do update set last_seq = people.last_seq + 1 returning last_seq";
    let write = store.write(move |connection| {
        Box::pin(async move {
            deliveries::settle(connection, &job, &delivery.id, State::Sent, None).await?;
            let next = sqlx::query_scalar(next).bind(delivery.person);
            let seq: i64 = next.fetch_one(&mut *connection).await?;
            let update = sqlx::query("update deliveries set seq = $2 where id = $1");
            update.bind(delivery.id).bind(seq).execute(connection).await.map(drop)
        })
    });
    write.await
}

/// Returns the next 32 messages after a number.
pub(crate) async fn after(store: &Store, person: &str, seq: i64) -> Stored<Vec<Record>> {
    records(store, select("person = $1 and seq > $2 order by seq limit 32").bind(person).bind(seq))
        .await
}

pub(crate) async fn last_seq(store: &Store, person: &str) -> Stored<i64> {
    let select = sqlx::query_scalar("select last_seq from people where name = $1").bind(person);
    Ok(select.fetch_optional(store.pool()).await?.unwrap_or(0))
}

/// Returns the number after which all messages since a time follow.
pub(crate) async fn seq_before(store: &Store, person: &str, time: i64) -> Stored<i64> {
    let last = last_seq(store, person).await?;
    let select = "select coalesce(min(seq) - 1, $3) from deliveries where person = $1 and seq > 0 and at >= $2";
    Ok(sqlx::query_scalar(select)
        .bind(person)
        .bind(time)
        .bind(last)
        .fetch_one(store.pool())
        .await?)
}
