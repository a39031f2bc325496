//! A digest is a delivery that is due later. Until then, other deliveries can join it.

use common::Store;
use common::jobs::{self, Attempt};
use common::time::now;

use super::columns::{Record, Stored, records, select};
use super::deliveries;
use crate::delivery::{Channel, Delivery, State};

/// The number of messages after which the next digest begins.
const MAX_SIZE: i64 = 100;

const CLOSE: &str = "delete from digests where person = $1 and id = $2";

/// Moves a delivery into the open digest of its person. Without an open digest, `new` becomes one.
pub(crate) async fn join(
    store: &Store,
    job: Attempt,
    id: String,
    new: Delivery,
    due: i64,
) -> Stored<()> {
    // The update locks the row. With `do nothing`, a delivery could join a digest that has just been sent.
    let open = "insert into digests(person, id, size) values ($1, $2, 1) \
                on conflict(person) do update set size = digests.size + 1 returning id, size";
    let write = store.write(move |connection| {
        Box::pin(async move {
            deliveries::settle(connection, &job, &id, State::Digested, None).await?;
            let open = sqlx::query_as(open).bind(&new.person).bind(&new.id);
            let (digest, size): (String, i64) = open.fetch_one(&mut *connection).await?;
            if size == 1 {
                deliveries::insert(connection, &new).await?;
                jobs::enqueue(connection, new.job().at(due)).await?;
            } else if size == MAX_SIZE {
                sqlx::query(CLOSE)
                    .bind(&new.person)
                    .bind(&digest)
                    .execute(&mut *connection)
                    .await?;
            }
            let update = sqlx::query("update deliveries set digest = $2 where id = $1");
            update.bind(id).bind(digest).execute(connection).await.map(drop)
        })
    });
    write.await
}

/// Closes a digest, and returns the deliveries in it.
pub(crate) async fn close(store: &Store, digest: &Delivery) -> Stored<Vec<Record>> {
    store.execute(sqlx::query(CLOSE).bind(&digest.person).bind(&digest.id)).await?;
    records(store, select("digest = $1 order by id").bind(&digest.id)).await
}

pub(crate) async fn set_content(store: &Store, digest: &Delivery) -> Stored<()> {
    let update = sqlx::query("update deliveries set title = $2, text = $3 where id = $1");
    store.execute(update.bind(&digest.id).bind(&digest.title).bind(&digest.text)).await.map(drop)
}

/// Replaces a closed digest with one for the in-app messages.
pub(crate) async fn move_to_app(store: &Store, job: Attempt, mail: Delivery) -> Stored<()> {
    let id = Channel::App.delivery_id(mail.event());
    let delete = sqlx::query("delete from deliveries where id = $1").bind(&mail.id);
    let update = sqlx::query("update deliveries set digest = $2 where digest = $1");
    let update = update.bind(&mail.id).bind(&id);
    let digest = Delivery { id, channel: Channel::App, at: now(), ..mail };
    let write = store.write(move |connection| {
        Box::pin(async move {
            job.finish(connection).await?;
            delete.execute(&mut *connection).await?;
            update.execute(&mut *connection).await?;
            deliveries::insert(connection, &digest).await?;
            Ok(jobs::enqueue(connection, digest.job()).await?)
        })
    });
    write.await
}
