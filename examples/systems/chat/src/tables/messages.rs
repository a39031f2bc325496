//! The messages. Those of a conversation have the numbers 1, 2, 3, and so on, without a gap.

use std::ops::RangeInclusive;
use std::time::Duration;

use common::client::Client;
use common::jobs::{self, Job, NewJob};
use common::store::StoreError;
use common::{Store, trace};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::id::Id;

/// After this time, a push message is of little use.
const PUSH_TTL: Duration = Duration::from_secs(3600);

#[derive(Clone)]
pub(crate) struct NewMessage {
    pub(crate) id: Id,
    pub(crate) sender: String,
    pub(crate) client_id: String,
    pub(crate) data: String,
}

pub(crate) struct Message {
    pub(crate) seq: i64,
    pub(crate) sender: String,
    pub(crate) data: Value,
    pub(crate) at: i64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PushJob {
    pub(crate) id: Id,
    pub(crate) seq: i64,
    pub(crate) traceparent: Option<String>,
}

impl Job for PushJob {
    const QUEUE: &str = "push";
}

/// Stores a message with its job, and returns its number. Returns `None` and changes nothing if the sender is
/// not a member or has used the `client_id` before.
pub(crate) async fn add(
    store: &Store,
    message: NewMessage,
    push_at: Option<i64>,
) -> Result<Option<i64>, StoreError> {
    let NewMessage { id, sender, client_id, data } = message;
    // The write may run in another task.
    let traceparent = trace::current();
    let count = "update conversations set last_seq = last_seq + 1 where id = $1 returning last_seq";
    let insert = "insert into messages(conversation, sender, seq, client_id, data, at) \
                  select conversation, person, $3, $4, $5, $6 from members \
                  where conversation = $1 and person = $2 on conflict do nothing";
    let write = store.write(move |connection| {
        Box::pin(async move {
            let seq: i64 =
                sqlx::query_scalar(count).bind(id.as_str()).fetch_one(&mut *connection).await?;
            let insert = sqlx::query(insert).bind(id.as_str()).bind(&sender).bind(seq);
            let insert = insert.bind(client_id).bind(data).bind(common::time::now());
            if insert.execute(&mut *connection).await?.rows_affected() == 0 {
                // The error gives the number back.
                return Err(sqlx::Error::RowNotFound);
            }
            if let Some(due) = push_at {
                let job = NewJob::new(&PushJob { id, seq, traceparent }).at(due).ttl(PUSH_TTL);
                jobs::enqueue(connection, job.owner(Client::account(&sender))).await?;
            }
            Ok(seq)
        })
    });
    match write.await {
        Err(StoreError::Database(sqlx::Error::RowNotFound)) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the number and the data of the earlier message with the same sender and `client_id`.
pub(crate) async fn original(
    store: &Store,
    repeat: &NewMessage,
) -> Result<Option<(i64, String)>, StoreError> {
    let select =
        "select seq, data from messages where conversation = $1 and sender = $2 and client_id = $3";
    let select = sqlx::query_as(select).bind(repeat.id.as_str()).bind(&repeat.sender);
    Ok(select.bind(&repeat.client_id).fetch_optional(store.pool()).await?)
}

pub(crate) async fn range(
    store: &Store,
    id: &Id,
    numbers: RangeInclusive<i64>,
) -> Result<Vec<Message>, StoreError> {
    let select = "select seq, sender, data, at from messages \
                  where conversation = $1 and seq between $2 and $3 order by seq";
    let select = sqlx::query_as(select).bind(id.as_str()).bind(numbers.start()).bind(numbers.end());
    let message = |(seq, sender, data, at): (_, _, String, _)| {
        let data =
            serde_json::from_str(&data).map_err(|error| sqlx::Error::Decode(error.into()))?;
        Ok(Message { seq, sender, data, at })
    };
    select.fetch_all(store.pool()).await?.into_iter().map(message).collect()
}
