//! Work that must happen although processes crash and other services fail.
//!
//! A job is a row that is added in the same transaction as the change that causes it (an *outbox*), so
//! neither exists without the other. A worker leases jobs that are due. If it crashes, the lease ends and
//! another worker takes them, so a job may run more than once. If its effect is a write, call
//! [`Job::finish`] in that write, and the effect happens once.
//! A job that fails again and again is kept as a *dead letter* until you [`replay`](Jobs::replay) it.
//!
//! This guest book stores each entry together with the job that sends it to somebody:
//!
//! ```no_run
//! use axum::{Router, extract::State, routing::post};
//! use common::jobs::{self, Jobs};
//! use common::{Error, JsonBody, Options, Problem, Running, Schema, Shutdown, Store};
//!
//! const SCHEMA: Schema =
//!     Schema::new("guests", &["create table entries(at bigint not null, text text not null)"]);
//!
//! async fn start(options: Options) -> Result<Running, Error> {
//!     let store = Store::open(&options.store("guests")?, &[SCHEMA, jobs::SCHEMA]).await?;
//!     let (shutdown, jobs) = (Shutdown::default(), Jobs::new(store.clone()));
//!     let worker = jobs.clone();
//!     shutdown.spawn(async move { worker.run("entries", send).await });
//!     let app = Router::new().route("/entries", post(add)).with_state((store, jobs));
//!     Running::start(options.listen(7000), app, shutdown).await
//! }
//!
//! async fn add(
//!     State((store, jobs)): State<(Store, Jobs)>,
//!     JsonBody(text): JsonBody<String>,
//! ) -> Result<(), Problem> {
//!     let write = store.write(|connection| {
//!         Box::pin(async move {
//!             let insert = sqlx::query("insert into entries(at, text) values ($1, $2)");
//!             insert.bind(common::time::now()).bind(text.clone()).execute(&mut *connection).await?;
//!             jobs::add(connection, "entries", &text).await
//!         })
//!     });
//!     write.await?;
//!     jobs.wake();
//!     Ok(())
//! }
//!
//! async fn send(text: String) -> Result<(), Error> {
//!     println!("{text}"); // stands for a request to another service
//!     Ok(())
//! }
//! ```

mod clock;
mod job;
mod keys;
mod work;
mod worker;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::Notify;

pub use self::job::{Job, add, add_at};
pub use self::keys::{Key, first_result, first_time};
pub use self::work::{Failed, Work};
use self::worker::Worker;
use crate::store::{Schema, Store, StoreError};

/// The tables of this module. Add them to the schema of the system.
pub const SCHEMA: Schema = Schema::new("jobs", &[TABLES, KEYS_BY_ACCOUNT]);

const TABLES: &str = "
create table if not exists jobs(
    id text primary key,
    queue text not null,
    payload text not null,
    due bigint not null,
    attempts bigint not null default 0,
    dead bigint not null default 0,
    error text
);
create index if not exists jobs_due on jobs(queue, dead, due);
create table if not exists seen(key text primary key, at bigint not null);
";

const KEYS_BY_ACCOUNT: &str = "
drop table seen;
alter table jobs add column scheduled bigint not null default 0;
create index jobs_dead on jobs(due) where dead = 1;
create table idempotency_keys(
    account text not null,
    key text not null,
    result text not null,
    at bigint not null,
    primary key(account, key)
);
create index idempotency_keys_at on idempotency_keys(at);
";

/// The jobs of a database. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Jobs {
    store: Store,
    added: Arc<Mutex<HashMap<&'static str, Arc<Notify>>>>,
}

/// A job that failed too often.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeadJob {
    /// The id for [`Jobs::replay`].
    pub id: String,
    /// The queue.
    pub queue: String,
    /// The payload as JSON.
    pub payload: String,
    /// The number of attempts.
    pub attempts: i64,
    /// The error of the last attempt.
    pub error: String,
}

impl Jobs {
    /// Creates the jobs of a database whose schema contains [`SCHEMA`].
    pub fn new(store: Store) -> Self {
        Self { store, added: Arc::default() }
    }

    /// Wakes the workers of this process. The workers of other processes look for jobs each second.
    pub fn wake(&self) {
        self.added.lock().values().for_each(|added| added.notify_one());
    }

    /// Like [`wake`](Self::wake), but only for one queue, which saves a query for each other queue.
    pub fn wake_queue(&self, queue: &str) {
        if let Some(added) = self.added.lock().get(queue) {
            added.notify_one();
        }
    }

    /// Runs the jobs of a queue with the default [`Work`]. Never returns.
    pub async fn run<T, F, E>(&self, queue: &'static str, run: impl Fn(T) -> F)
    where
        T: DeserializeOwned,
        F: Future<Output = Result<(), E>>,
        E: fmt::Display,
    {
        self.run_with(queue, Work::default(), |payload, _| run(payload)).await;
    }

    /// Runs the jobs of a queue, several at once. Never returns.
    ///
    /// An attempt fails if `run` returns an error, panics, or takes too long. Its future is dropped if
    /// another worker has taken over the job. All attempts share one task, so they must not block.
    pub async fn run_with<T, F, E>(
        &self,
        queue: &'static str,
        work: Work,
        run: impl Fn(T, Job) -> F,
    ) where
        T: DeserializeOwned,
        F: Future<Output = Result<(), E>>,
        E: fmt::Display,
    {
        let added = Arc::clone(self.added.lock().entry(queue).or_default());
        Worker { store: &self.store, queue, work }.run(&added, run).await;
    }

    /// Returns the oldest 100 dead jobs.
    ///
    /// # Errors
    ///
    /// Returns an error if the database is not available.
    pub async fn dead(&self) -> Result<Vec<DeadJob>, StoreError> {
        let select = "select id, queue, payload, attempts, error from jobs where dead = 1 \
                      order by due, id limit 100";
        let rows = sqlx::query_as(select).fetch_all(self.store.pool()).await?;
        let dead = rows.into_iter().map(|(id, queue, payload, attempts, error)| DeadJob {
            id,
            queue,
            payload,
            attempts,
            error,
        });
        Ok(dead.collect())
    }

    /// Gives a dead job all its attempts again. Returns whether there is a dead job with this id.
    ///
    /// # Errors
    ///
    /// Returns an error if the database is not available.
    pub async fn replay(&self, id: String) -> Result<bool, StoreError> {
        let update = "update jobs set dead = 0, attempts = 0, due = 0 where id = $1 and dead = 1";
        let found = self.store.execute(sqlx::query(update).bind(id)).await? == 1;
        self.wake();
        Ok(found)
    }

    /// Replays all dead jobs, and returns their number.
    ///
    /// # Errors
    ///
    /// Returns an error if the database is not available.
    pub async fn replay_all(&self) -> Result<u64, StoreError> {
        let update = "update jobs set dead = 0, attempts = 0, due = 0 where dead = 1";
        let count = self.store.execute(sqlx::query(update)).await?;
        self.wake();
        Ok(count)
    }
}
