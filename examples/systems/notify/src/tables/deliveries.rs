//! Adds deliveries, and changes their states.

use common::Store;
use common::db::Tx;
use common::jobs::{self, Attempt, Key};
use common::time::now;

use super::columns::{Record, Stored, delivery, name, parse, records, select};
use super::people;
use crate::delivery::{Channel, Delivery, Mode, State};

/// The idempotency key of a request, and the result to remember for it.
#[derive(Clone)]
pub(crate) struct Once {
    pub(crate) account: String,
    pub(crate) key: String,
    pub(crate) result: String,
}

impl Once {
    pub(crate) async fn first_result(&self, store: &Store) -> Stored<Option<String>> {
        Ok(jobs::first_result(store.db(), &self.account, &self.key).await?)
    }
}

/// Adds the deliveries of an event with their jobs, unless the key has been used.
pub(crate) async fn add(
    store: &Store,
    deliveries: Vec<Delivery>,
    once: Option<Once>,
) -> Stored<Key> {
    let new_jobs = deliveries.iter().map(Delivery::job).collect();
    let write = store.write(|connection| {
        Box::pin(async move {
            if let Some(Once { account, key, result }) = once
                && let used @ Key::Used(_) =
                    jobs::first_time(connection, &account, &key, &result).await?
            {
                return Ok(used);
            }
            for delivery in &deliveries {
                insert(connection, delivery).await?;
            }
            jobs::enqueue_all(connection, new_jobs).await?;
            Ok(Key::New)
        })
    });
    write.await
}

pub(super) async fn insert(connection: &mut Tx, delivery: &Delivery) -> sqlx::Result<()> {
    let Delivery { id, channel, person, kind, priority, title, text, tags, at, trace } = delivery;
    let insert = "insert into deliveries(id, channel, person, type, priority, title, text, tags, at, trace) \
                  values ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)";
    let insert = sqlx::query(insert).bind(id).bind(name(channel)).bind(person).bind(kind);
    let insert = insert.bind(priority).bind(title).bind(text).bind(tags.join(",")).bind(at);
    insert.bind(trace.clone()).execute(&mut *connection).await.map(drop)
}

pub(crate) async fn find(store: &Store, id: &str) -> Stored<Option<Record>> {
    Ok(records(store, select("id = $1").bind(id)).await?.pop())
}

/// Returns the newest 100 deliveries of a person whose ids are below `before`.
pub(crate) async fn list(store: &Store, person: &str, before: &str) -> Stored<Vec<Record>> {
    let select = select("person = $1 and id < $2 order by id desc limit 100");
    records(store, select.bind(person).bind(before)).await
}

/// Notes that the limit has counted a push message, so that further attempts do not count it again.
pub(crate) async fn count(store: &Store, id: &str) -> Stored<()> {
    let update = sqlx::query("update deliveries set counted = $2 where id = $1");
    store.execute(update.bind(id).bind(now())).await.map(drop)
}

pub(crate) async fn fail(store: &Store, id: &str) -> Stored<()> {
    let update = "update deliveries set state = 'failed' where id = $1 and state = 'queued'";
    store.execute(sqlx::query(update).bind(id)).await.map(drop)
}

/// Ends a delivery and its job.
pub(crate) async fn end(
    store: &Store,
    job: Attempt,
    id: String,
    state: State,
    provider: Option<String>,
) -> Stored<()> {
    let write = store.write(move |connection| {
        Box::pin(async move { settle(connection, &job, &id, state, provider).await })
    });
    write.await
}

/// Like [`end`], but within a write. Keeps the state of a callback that was faster than the provider's answer.
pub(super) async fn settle(
    connection: &mut Tx,
    job: &Attempt,
    id: &str,
    state: State,
    provider: Option<String>,
) -> sqlx::Result<()> {
    job.finish(connection).await?;
    let update = "update deliveries set state = $2, provider = $3 \
                  where id = $1 and state in ('queued', 'failed')";
    sqlx::query(update)
        .bind(id)
        .bind(name(state))
        .bind(provider)
        .execute(connection)
        .await
        .map(drop)
}

/// Stores the state of a callback. Returns whether the channel has a delivery with this id.
pub(crate) async fn report(
    store: &Store,
    id: String,
    channel: Channel,
    provider: &str,
    state: State,
) -> Stored<bool> {
    // Also locks the row, because callbacks for one delivery can arrive at several nodes.
    let lock = "update deliveries set provider = coalesce(provider, $3) \
                where id = $1 and channel = $2 returning *";
    let lock = sqlx::query(lock).bind(&id).bind(name(channel)).bind(provider);
    let write = store.write(move |connection| {
        Box::pin(async move {
            let Some(row) = lock.fetch_optional(&mut *connection).await? else { return Ok(false) };
            if state > parse(&row, "state")? {
                let update = sqlx::query("update deliveries set state = $2 where id = $1");
                update.bind(id).bind(name(state)).execute(&mut *connection).await?;
                if state == State::Unsubscribed {
                    let opt_out = people::prefer(&delivery(&row)?.person, "*", channel, Mode::Off);
                    opt_out.execute(connection).await?;
                }
            }
            Ok(true)
        })
    });
    write.await
}
