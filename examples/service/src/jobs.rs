//! Work that must happen although processes crash and other services fail.
//!
//! A job is a row that is added in the same transaction as the change that causes it (an *outbox*), so
//! neither exists without the other. A worker leases jobs that are due. If it crashes, the lease ends and
//! another worker takes them, so a job may run more than once: use [`first_time`] where that matters.
//! A job that fails again and again is kept as a *dead letter* until you [`replay`](Jobs::replay) it.
//!
//! This guest book stores each entry together with the job that sends it to somebody:
//!
//! ```no_run
//! use axum::{Router, extract::State, routing::post};
//! use service::jobs::{self, Jobs};
//! use service::{Error, JsonBody, Options, Problem, Running, Schema, Shutdown, Store};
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
//!             insert.bind(jobs::now()).bind(text.clone()).execute(&mut *connection).await?;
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

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use serde::{Serialize, de::DeserializeOwned};
use sqlx::{AnyConnection, AssertSqlSafe, FromRow};
use tokio::sync::Notify;

use crate::store::{Schema, Store, StoreError};

/// The tables of this module. Add them to the schema of the system.
pub const SCHEMA: Schema = Schema::new("jobs", &[TABLES]);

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
create index if not exists seen_at on seen(at);
";

/// The pauses after failed attempts.
const PAUSES: [Duration; 4] = [
    Duration::from_secs(1),
    Duration::from_secs(5),
    Duration::from_secs(30),
    Duration::from_secs(5 * 60),
];

/// The number of attempts before a job is dead.
const ATTEMPTS: i64 = 5;

/// The time for which a worker has a job. An attempt may take half of it.
const LEASE: Duration = Duration::from_secs(60);

/// The number of jobs that a process runs at once, for each queue.
const WORKERS: usize = 8;

/// The time for which [`first_time`] remembers a key.
const MEMORY: Duration = Duration::from_secs(7 * 24 * 3600);

/// The jobs of a database. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Jobs {
    store: Store,
    added: Arc<Notify>,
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

/// The id, the payload, and the number of attempts of a leased job.
type Lease = (String, String, i64);

/// Adds a job to a queue, as part of a [write](Store::write). Call [`Jobs::wake`] after the write.
///
/// # Errors
///
/// Returns an error if the database refuses the row.
pub async fn add(
    connection: &mut AnyConnection,
    queue: &'static str,
    payload: &impl Serialize,
) -> sqlx::Result<()> {
    let payload =
        serde_json::to_string(payload).map_err(|error| sqlx::Error::Encode(error.into()))?;
    let id = getrandom::u64().map_err(|error| sqlx::Error::Encode(error.into()))?;
    let insert = "insert into jobs(id, queue, payload, due) values ($1, $2, $3, $4)";
    let insert =
        sqlx::query(insert).bind(format!("{id:016x}")).bind(queue).bind(payload).bind(now());
    insert.execute(connection).await.map(drop)
}

/// Returns whether this key is new, and remembers it for a week. Call it in the same
/// [write](Store::write) as the effect that must happen only once.
///
/// # Errors
///
/// Returns an error if the database is not available.
pub async fn first_time(connection: &mut AnyConnection, key: &str) -> sqlx::Result<bool> {
    let old = now() - MEMORY.as_millis() as i64;
    sqlx::query("delete from seen where at < $1").bind(old).execute(&mut *connection).await?;
    let insert = "insert into seen(key, at) values ($1, $2) on conflict do nothing";
    let done = sqlx::query(insert).bind(key.to_owned()).bind(now()).execute(connection).await?;
    Ok(done.rows_affected() == 1)
}

impl Jobs {
    /// Creates the jobs of a database whose schema contains [`SCHEMA`].
    pub fn new(store: Store) -> Self {
        Self { store, added: Arc::default() }
    }

    /// Wakes the workers of this process. The workers of other processes look for jobs each second.
    pub fn wake(&self) {
        self.added.notify_waiters();
    }

    /// Runs the jobs of a queue, several at once. Never returns.
    ///
    /// An attempt fails if `run` returns an error or takes longer than 30 seconds.
    pub async fn run<T, F, E>(&self, queue: &'static str, run: impl Fn(T) -> F)
    where
        T: DeserializeOwned,
        F: Future<Output = Result<(), E>>,
        E: fmt::Display,
    {
        let work = |_| async {
            loop {
                let added = self.added.notified();
                match self.lease(queue).await {
                    Ok(Some(job)) => self.attempt(job, &run).await,
                    Ok(None) => drop(tokio::time::timeout(Duration::from_secs(1), added).await),
                    Err(error) => {
                        tracing::warn!(%error, queue, "cannot look for jobs");
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                }
            }
        };
        join_all((0..WORKERS).map(work)).await;
    }

    /// Takes a job that is due.
    async fn lease(&self, queue: &'static str) -> Result<Option<Lease>, StoreError> {
        const DUE: &str = "select id from jobs where queue = $1 and dead = 0 and due <= $2";
        // Look first, because a write of SQLite excludes all others.
        let due = sqlx::query(AssertSqlSafe(format!("{DUE} limit 1"))).bind(queue).bind(now());
        if due.fetch_optional(self.store.pool()).await?.is_none() {
            return Ok(None);
        }
        let skip = self.store.pick("", " for update skip locked");
        let update = format!(
            "update jobs set due = $3, attempts = attempts + 1 where id in \
             ({DUE} order by due, id limit 1{skip}) returning id, payload, attempts"
        );
        let lease = now() + LEASE.as_millis() as i64;
        let update = sqlx::query(AssertSqlSafe(update)).bind(queue).bind(now()).bind(lease);
        let row = self.store.fetch(update).await?;
        Ok(row.map(|row| FromRow::from_row(&row)).transpose()?)
    }

    /// Runs a job, and stores the result.
    async fn attempt<T, F, E>(&self, (id, payload, attempts): Lease, run: &impl Fn(T) -> F)
    where
        T: DeserializeOwned,
        F: Future<Output = Result<(), E>>,
        E: fmt::Display,
    {
        let result = match serde_json::from_str(&payload) {
            // A worker that crashes does not store an error.
            _ if attempts > ATTEMPTS => Err("the worker crashed".to_owned()),
            Ok(payload) => match tokio::time::timeout(LEASE / 2, run(payload)).await {
                Ok(result) => result.map_err(|error| error.to_string()),
                Err(_) => Err("the attempt took too long".to_owned()),
            },
            Err(error) => Err(format!("invalid payload: {error}")),
        };
        if let Err(error) = &result {
            tracing::warn!(error, id, attempts, "a job failed");
        }
        let change = match result {
            Ok(()) => sqlx::query("delete from jobs where id = $1").bind(id),
            // Not if another worker has leased the job since.
            Err(error) => {
                let update = "update jobs set due = $3, dead = $4, error = $5 \
                              where id = $1 and attempts = $2";
                let update = sqlx::query(update).bind(id).bind(attempts);
                let pause = usize::try_from(attempts - 1).ok().and_then(|n| PAUSES.get(n));
                let due = now() + pause.map_or(0, |pause| pause.as_millis() as i64);
                update.bind(due).bind(i64::from(pause.is_none())).bind(error)
            }
        };
        if let Err(error) = self.store.execute(change).await {
            tracing::warn!(%error, "cannot store the result of a job, so it will run again");
        }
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
        let update = "update jobs set dead = 0, attempts = 0, due = $2 where id = $1 and dead = 1";
        let found = self.store.execute(sqlx::query(update).bind(id).bind(now())).await? == 1;
        self.wake();
        Ok(found)
    }
}

/// Returns the milliseconds since 1970.
pub fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_millis() as i64)
}
