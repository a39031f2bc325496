//! The members of a conversation and their receipts. A receipt is one number, and covers all earlier messages.

use std::collections::BTreeMap;

use common::store::{Statement, StoreError};
use common::{Problem, Store};
use serde::Serialize;

use super::entries::with_entries;
use crate::id::Id;
use crate::problems::not_a_member;

pub(crate) type Members = BTreeMap<String, Progress>;

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Progress {
    pub(crate) delivered: i64,
    pub(crate) read: i64,
}

/// A conversation at a moment at which a person was its member.
#[derive(Clone, Copy)]
pub(crate) struct Membership {
    pub(crate) last_seq: i64,
    pub(crate) members_version: i64,
    pub(crate) progress: Progress,
}

/// Refuses everybody but members. It asks the database, so that a removal counts at once on all nodes.
pub(crate) async fn check(store: &Store, id: &Id, person: &str) -> Result<Membership, Problem> {
    let select = "select last_seq, members_version, delivered, read \
                  from members join conversations on id = conversation \
                  where conversation = $1 and person = $2";
    let row = sqlx::query_as(select).bind(id.as_str()).bind(person).fetch_optional(store.pool());
    let row = row.await.map_err(Problem::unavailable)?;
    let (last_seq, members_version, delivered, read) = row.ok_or_else(not_a_member)?;
    Ok(Membership { last_seq, members_version, progress: Progress { delivered, read } })
}

pub(crate) async fn all(store: &Store, id: &Id) -> Result<Members, StoreError> {
    let select =
        sqlx::query_as("select person, delivered, read from members where conversation = $1");
    let rows = select.bind(id.as_str()).fetch_all(store.pool()).await?;
    Ok(rows
        .into_iter()
        .map(|(person, delivered, read)| (person, Progress { delivered, read }))
        .collect())
}

/// Returns the members whose presence a person may see. Anybody can add others to a conversation, so they
/// stay hidden until they write in it.
pub(crate) async fn visible_to(
    store: &Store,
    id: &Id,
    person: &str,
) -> Result<Vec<String>, StoreError> {
    // The order makes the database use the index of senders, and not read the whole history.
    let select = "select person from members where conversation = $1 and (person = $2 or \
                  (select 1 from messages where conversation = $1 and sender = person \
                  order by client_id limit 1) = 1)";
    Ok(sqlx::query_scalar(select).bind(id.as_str()).bind(person).fetch_all(store.pool()).await?)
}

pub(crate) async fn set_delivered(
    store: &Store,
    id: &Id,
    numbers: BTreeMap<String, i64>,
) -> Result<(), StoreError> {
    // Without `materialized`, SQLite scans all entries for each member.
    let update = "with new as materialized (select key, cast(value as bigint) as seq from ENTRIES) \
                  update members set delivered = seq from new \
                  where conversation = $2 and person = key and delivered < seq";
    change(store, id, with_entries(store, update, numbers).bind(id.as_str())).await
}

pub(crate) async fn set_read(
    store: &Store,
    id: &Id,
    person: &str,
    seq: i64,
) -> Result<(), StoreError> {
    let update = "update members set read = $3, delivered = case when delivered < $3 then $3 else delivered end \
                  where conversation = $1 and person = $2 and read < $3";
    change(store, id, sqlx::query(update).bind(id.as_str()).bind(person).bind(seq)).await
}

async fn change(store: &Store, id: &Id, update: Statement) -> Result<(), StoreError> {
    let count = "update conversations set members_version = members_version + 1 where id = $1";
    let count = sqlx::query(count).bind(id.as_str());
    let write = store.write(|connection| {
        Box::pin(async move {
            count.execute(&mut *connection).await?;
            update.execute(connection).await.map(drop)
        })
    });
    write.await
}
