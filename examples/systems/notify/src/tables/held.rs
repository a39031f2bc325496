//! Deliveries that wait for the end of quiet hours. Their jobs name only the person, so that new quiet
//! hours can release them earlier.

use common::Store;
use common::jobs::{self, Attempt, NewJob};
use common::time::now;

use super::columns::{Stored, delivery, person};
use super::deliveries;
use super::people::Release;
use crate::delivery::{Delivery, State};

pub(crate) async fn hold(store: &Store, job: Attempt, delivery: Delivery) -> Stored<()> {
    // The quiet hours may have changed since the decision. The update locks them until the commit.
    let lock = sqlx::query("update people set zone = zone where name = $1 returning *");
    let lock = lock.bind(&delivery.person);
    let write = store.write(move |connection| {
        Box::pin(async move {
            deliveries::settle(connection, &job, &delivery.id, State::Held, None).await?;
            let quiet = person(&lock.fetch_one(&mut *connection).await?)?.quiet;
            let until = quiet.and_then(|quiet| quiet.end(now())).unwrap_or_else(now);
            Ok(jobs::enqueue(connection, NewJob::new(&Release(delivery.person)).at(until)).await?)
        })
    });
    write.await
}

/// Queues the held deliveries of a person again, or plans that for `later`.
pub(crate) async fn release(
    store: &Store,
    job: Attempt,
    person: String,
    later: Option<i64>,
) -> Stored<()> {
    let update = "update deliveries set state = 'queued' where state = 'held' and id in \
                  (select id from deliveries where person = $1 and state = 'held' limit 100) returning *";
    let write = store.write(move |connection| {
        Box::pin(async move {
            job.finish(connection).await?;
            if let Some(due) = later {
                return Ok(jobs::enqueue(connection, NewJob::new(&Release(person)).at(due)).await?);
            }
            let update = sqlx::query(update).bind(&person);
            let rows = update.fetch_all(&mut *connection).await?;
            let mut next = Vec::new();
            for row in &rows {
                next.push(delivery(row)?.job());
            }
            if !rows.is_empty() {
                next.push(NewJob::new(&Release(person)));
            }
            Ok(jobs::enqueue_all(connection, next).await?)
        })
    });
    write.await
}
