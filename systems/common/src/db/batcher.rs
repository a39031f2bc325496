//! Batches concurrent database calls, so that they share one SQL statement.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::DbError;

/// How long the first call of a batch waits for more calls to arrive.
const LINGER: Duration = Duration::from_millis(2);

/// The largest number of calls in a batch.
const MAX_SIZE: usize = 500;

type Call<I, O> = (I, oneshot::Sender<Result<O, DbError>>);

/// Collects concurrent calls into batches. For reads, this pattern is known as a data loader, and
/// for writes, as group commit. Cloning is cheap.
///
/// Only one batch of up to 500 calls runs at a time, so there are fewer round trips per call as the
/// load rises. Each batch waits 2 ms for more calls to arrive. The queue holds one more batch, and
/// further calls wait until there is room (backpressure). A batch does not count against any
/// [client](crate::client)'s share of the database, so use this for background work, such as jobs.
///
/// ```
/// # use std::collections::HashMap;
/// # use common::db::{self, Batcher, Db, sql};
/// fn names(db: Db) -> Batcher<i64, Option<String>> {
///     Batcher::new(move |ids: Vec<i64>| {
///         let db = db.clone();
///         async move {
///             let list = db::list(&ids);
///             let select = sql!("select id, name from users where id in :list", list);
///             let names: HashMap<i64, String> = db.all(select).await?.into_iter().collect();
///             Ok(ids.iter().map(|id| names.get(id).cloned()).collect())
///         }
///     })
/// }
/// ```
#[derive(Debug)]
pub struct Batcher<I, O> {
    calls: mpsc::Sender<Call<I, O>>,
}

impl<I: Send + 'static, O: Send + 'static> Batcher<I, O> {
    /// Starts a task that passes each batch to `run`, which returns one output for each input, in
    /// the same order. The task ends when all clones are dropped.
    pub fn new<F>(run: impl Fn(Vec<I>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<Vec<O>, DbError>> + Send + 'static,
    {
        let (calls, mut waiting) = mpsc::channel(MAX_SIZE);

        tokio::spawn(async move {
            while let Some(first) = waiting.recv().await {
                tokio::time::sleep(LINGER).await;
                let others = std::iter::from_fn(|| waiting.try_recv().ok()).take(MAX_SIZE - 1);
                let (inputs, replies) = std::iter::once(first).chain(others).unzip();

                // Spawn the future that `run` returns, so that a panic in that future fails only
                // this batch.
                let outputs = tokio::spawn(run(inputs)).await;
                reply(replies, outputs.unwrap_or_else(|panic| Err(DbError::invalid(panic))));
            }
        });

        Self { calls }
    }

    /// Adds an input to the next batch, and returns its output. If you drop the future, the input
    /// may still be used.
    ///
    /// # Errors
    ///
    /// If the batch fails, returns its error. All calls in the batch get the same error.
    pub async fn call(&self, input: I) -> Result<O, DbError> {
        let (reply, output) = oneshot::channel();
        self.calls.send((input, reply)).await.ok();
        output.await.unwrap_or_else(|_| Err(DbError::invalid("the batch has too few outputs")))
    }
}

impl<I, O> Clone for Batcher<I, O> {
    fn clone(&self) -> Self {
        Self { calls: self.calls.clone() }
    }
}

fn reply<O>(replies: Vec<oneshot::Sender<Result<O, DbError>>>, outputs: Result<Vec<O>, DbError>) {
    match outputs {
        Ok(outputs) => {
            for (reply, output) in replies.into_iter().zip(outputs) {
                reply.send(Ok(output)).ok();
            }
        }
        Err(error) => {
            for reply in replies {
                reply.send(Err(error.clone())).ok();
            }
        }
    }
}
