use std::collections::HashMap;
use std::fmt;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use redis::aio::ConnectionLike;
use redis::{Cmd, ErrorKind, FromRedisValue, ServerErrorKind, ToRedisArgs, Value};
use sha1_smol::Sha1;
use voussoir_breaker::{BreakerState, CircuitBreaker};
use voussoir_core::internal::{time_left, timeout};
use voussoir_core::{Clock, Outcome};

use crate::error::RedisError;
use crate::reconnect::{Connection, Reconnecting};

/// A connection to Redis that never keeps its callers waiting for a server that is down.
///
/// Its clones share one connection, which sends the calls of many tasks together. It reconnects by
/// itself.
///
/// Each call has a [timeout](Self::with_timeout), and a circuit breaker makes calls fail immediately if
///
/// * 5 calls in a row have failed,
/// * half of the calls of the last 10 s have failed, and there were at least 20,
/// * or nothing has succeeded for at least a second, while 20 calls failed or were canceled.
///
/// The connection is then replaced, and every 500 ms one call probes whether Redis is back.
#[derive(Clone)]
pub struct Redis {
    connection: Arc<dyn Connection>,
    breaker: CircuitBreaker,
    /// A server that is too slow for limits can be fast enough for leases.
    lease_breaker: CircuitBreaker,
    timeout: Duration,
    observer: Observer,
}

type Observer = voussoir_core::internal::Observer<dyn Fn(&RedisError) + Send + Sync>;

const DEFAULT_TIMEOUT: Duration = Duration::from_millis(50);
const LEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// Enough for two attempts to connect, and the first answer.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// A short row is enough, because a call that fails has usually kept a request waiting for its whole timeout.
const FAILURES_UNTIL_DOWN: u32 = 5;
/// A primary that has become a replica refuses each claim of a lock, but answers the release that follows. So half of
/// the calls succeed, and only a failure rate replaces that connection.
const FAILURE_RATE_UNTIL_DOWN: f64 = 0.5;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

impl Redis {
    /// Connects to a server, for example `redis://127.0.0.1` or `redis://user:password@host:6379`.
    ///
    /// For a server with TLS, use `rediss://` and enable a TLS feature of the `redis` crate, for example
    /// `tokio-rustls-comp`. For a cluster, use [`new`](Self::new).
    ///
    /// Writes a warning to `tracing` if the server has replicas and `min-replicas-to-write` is 0. A failover can
    /// then repeat the ids of a [`LeasedSnowflake`](crate::LeasedSnowflake).
    ///
    /// # Errors
    ///
    /// Returns an error if the address is invalid, if the server does not answer, or if it is a node of a
    /// cluster.
    pub async fn connect(url: &str) -> Result<Self, RedisError> {
        let redis = Self::connect_lazy(url)?;
        let patient = redis.clone().with_timeout(START_TIMEOUT);
        // Shows now that the server is down or a password is missing, and not with the first request.
        patient.call::<()>(&redis::cmd("PING")).await?;
        if patient.is_cluster().await {
            // Most keys are on other nodes, so most calls would fail.
            let error = "this server is a node of a cluster: expected `Redis::new` with a connection of `redis::cluster`";
            return Err(RedisError::Failed(error.into()));
        }
        if patient.writes_without_its_replicas().await {
            tracing::warn!(target: "voussoir::redis", "Redis has replicas, but min-replicas-to-write is 0: a failover can repeat ids and locks");
        }
        Ok(redis)
    }

    /// Connects with the first call, so that a service can start while Redis is down. Unlike
    /// [`connect`](Self::connect), it does not check the server: only the [observer](Self::with_observer) learns
    /// of a wrong password.
    ///
    /// # Errors
    ///
    /// Returns an error if the address is invalid.
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    pub fn connect_lazy(url: &str) -> Result<Self, RedisError> {
        Ok(Self::with_connection(Arc::new(Reconnecting::open(url)?)))
    }

    /// Uses a connection of the `redis` crate, for example one to a cluster.
    pub fn new(connection: impl ConnectionLike + Clone + Send + Sync + 'static) -> Self {
        Self::with_connection(Arc::new(connection))
    }

    fn with_connection(connection: Arc<dyn Connection>) -> Self {
        Self {
            connection,
            breaker: new_breaker(),
            lease_breaker: new_breaker(),
            timeout: DEFAULT_TIMEOUT,
            observer: Observer::new(),
        }
    }

    /// Returns a connection for locks and workers, which have more time than a request.
    pub(crate) fn for_leases(&self) -> Self {
        Self {
            breaker: self.lease_breaker.clone(),
            timeout: self.timeout.max(LEASE_TIMEOUT),
            ..self.clone()
        }
    }

    async fn writes_without_its_replicas(&self) -> bool {
        let info = self.call::<String>(redis::cmd("INFO").arg("replication")).await;
        // Hosted servers forbid `CONFIG GET`. This field exists only if the option is set.
        info.is_ok_and(|it| it.contains("slave0:") && !it.contains("min_slaves_good_slaves"))
    }

    /// Returns whether the server says that it is a node of a cluster.
    async fn is_cluster(&self) -> bool {
        let server = self.call::<HashMap<String, Value>>(&redis::cmd("HELLO")).await;
        server.is_ok_and(|it| it.get("mode") == Some(&Value::BulkString(b"cluster".to_vec())))
    }

    /// Sets how long a call may take, by default 50 ms. Calls for locks and ids may take at least 1 s. The `Rules` of
    /// one request share this time, so it must be enough for one round trip per rule.
    ///
    /// If this process is so busy that the timer fires late, the call gets a little more time, and does not count
    /// as a failure of Redis.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Calls `observer` with the error of each call that fails, for example to log it.
    ///
    /// Limits continue without Redis, so this is the only way to learn why they do. `observer` is
    /// not called for calls that were not sent because Redis is down.
    pub fn with_observer(mut self, observer: impl Fn(&RedisError) + Send + Sync + 'static) -> Self {
        self.observer.add(Arc::new(observer));
        self
    }

    /// Runs a script.
    pub(crate) async fn run<T: FromRedisValue>(
        &self,
        script: &Script,
        keys: &[impl ToRedisArgs],
        arguments: impl ToRedisArgs,
    ) -> Result<T, RedisError> {
        let hash = script.hash.get_or_init(|| Sha1::from(script.code).digest().to_string());
        let arguments = (keys.len(), keys, arguments);
        self.guard(async {
            match self.connection.send(redis::cmd("EVALSHA").arg(hash).arg(&arguments)).await {
                // The server forgets its scripts when it restarts. `EVAL` also stores the script.
                Err(error) if error.kind() == ErrorKind::Server(ServerErrorKind::NoScript) => {
                    self.connection.send(redis::cmd("EVAL").arg(script.code).arg(&arguments)).await
                }
                reply => reply,
            }
        })
        .await
    }

    /// Sends a command.
    async fn call<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, RedisError> {
        self.guard(self.connection.send(command)).await
    }

    async fn guard<T: FromRedisValue>(
        &self,
        call: impl Future<Output = Result<Value, redis::RedisError>>,
    ) -> Result<T, RedisError> {
        let permit = self.breaker.try_acquire().map_err(RedisError::Open)?;
        // Also before the call, because its caller may leave before it fails.
        self.replace_if_down();
        let time = time_left(self.timeout);
        let (outcome, reply) = match timeout(&Clock::system(), time, pin!(call)).await {
            Ok(reply) => {
                let outcome = if is_answer(&reply) { Outcome::Success } else { Outcome::Failure };
                (outcome, reply.map_err(|it| RedisError::Failed(it.into())))
            }
            // A call with only a part of its time says nothing about the server.
            Err(_) if time < self.timeout => (Outcome::Ignored, Err(RedisError::TimedOut(time))),
            Err(outcome) => (outcome, Err(RedisError::TimedOut(self.timeout))),
        };
        permit.finish(outcome);
        if let Err(error) = &reply {
            self.replace_if_down();
            self.observer.notify(|observe| observe(error));
        }
        redis::from_redis_value(reply?).map_err(|_| RedisError::InvalidReply)
    }

    fn replace_if_down(&self) {
        if self.breaker.state() != BreakerState::Closed {
            self.connection.replace();
        }
    }
}

/// A Lua script, and the hash by which the server knows it.
pub(crate) struct Script {
    code: &'static str,
    hash: OnceLock<String>,
}

impl Script {
    pub(crate) const fn new(code: &'static str) -> Self {
        Self { code, hash: OnceLock::new() }
    }
}

/// Adds the classic rules to the default one, which would keep all requests waiting for the first second of an outage.
///
/// Their usual risk is that one client opens the breaker for all. But an error that depends on a key is an answer, and
/// counts as a success. The default rule still notices an outage if the callers cancel their calls before the timeout.
fn new_breaker() -> CircuitBreaker {
    CircuitBreaker::builder()
        .consecutive_failures(FAILURES_UNTIL_DOWN)
        .failure_rate(FAILURE_RATE_UNTIL_DOWN)
        .open_for(RETRY_INTERVAL)
        .half_open_calls(1)
        .build()
        .expect("these options are valid")
}

/// Returns whether the right server has answered. An error is an answer, too: it keeps nobody waiting. But a
/// server that has become a replica answers `READONLY`, and another one has its address by now.
fn is_answer(reply: &Result<Value, redis::RedisError>) -> bool {
    match reply.as_ref().map_err(redis::RedisError::kind) {
        Ok(_) | Err(ErrorKind::Extension) => true,
        Err(ErrorKind::Server(error)) => error != ServerErrorKind::ReadOnly,
        Err(_) => false,
    }
}

impl fmt::Debug for Redis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Redis").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}
