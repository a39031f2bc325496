//! Checks for every public error type that printing its whole chain of sources does not show a
//! cause twice.

use std::any::type_name;
use std::collections::BTreeSet;
use std::error::Error;
use std::future::ready;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io, iter};

use axum::body::Body;
use axum::http::{Request, Response};
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tower::{Layer, ServiceExt, service_fn};
use voussoir::ConfigError;
use voussoir::balance::{Algorithm, Backend, Balancer};
use voussoir::breaker::{
    AttemptError, BulkheadError, CircuitBreaker, DeadlineExceeded, Policy, Retry,
};
use voussoir::cache::Cache;
use voussoir::cache::write_behind::{BatchError, Store, Write, WriteBehind, WriteError};
use voussoir::idgen::{CodeError, NextError, RangeAllocator};
use voussoir::quorum::{
    CounterOverflow, DecodeError, DeleteError, HintStore, HlcError, PutError, ReplicaPlanError,
};
use voussoir::ratelimit::{RateLimiter, StoreError, TokenBucket};
use voussoir::redis::{RedisError, WorkerError};
use voussoir::time::{ManualClock, Nanos};
use voussoir::tower::PolicyLayer;
use voussoir::trie::{BuildError, OpenError, SwapError};
use voussoir_sim::{CheckError, ServerError};

const MS: Duration = Duration::from_millis(1);

/// The messages of a [`QueryError`] and of its source.
const CAUSES: [&str; 2] = ["query failed", "password rejected"];

/// An error from the user's code.
#[derive(Debug, thiserror::Error)]
#[error("query failed")]
struct QueryError(#[source] io::Error);

fn query_error() -> QueryError {
    QueryError(io::Error::other("password rejected"))
}

struct BrokenStore;

impl Store<u8, u8> for BrokenStore {
    type Error = QueryError;

    fn write_batch(
        &self,
        _: &[Write<u8, u8>],
    ) -> impl Future<Output = Result<(), BatchError<QueryError>>> + Send {
        ready(Err(query_error().into()))
    }

    fn is_permanent(_: &Self::Error) -> bool {
        false
    }
}

/// The names of the error types that were checked.
#[derive(Default)]
struct Checked(BTreeSet<String>);

impl Checked {
    /// Checks an error that has no source.
    fn leaf<E: Error + 'static>(&mut self, error: &E) {
        self.wrapper(error, &[&error.to_string()]);
        assert!(error.source().is_none(), "{error:?}");
    }

    /// Checks that each of the `causes` appears exactly once in the chain of `error`.
    fn wrapper<E: Error + 'static>(&mut self, error: &E, causes: &[&str]) {
        let chain = iter::successors(Some(error as &dyn Error), |&error| error.source());
        let report = chain.map(ToString::to_string).collect::<Vec<_>>().join(": ");
        for cause in causes {
            assert_eq!(report.matches(cause).count(), 1, "{}: {report}", type_name::<E>());
        }

        let path = type_name::<E>().split('<').next().unwrap();
        self.0.insert(path.rsplit("::").next().unwrap().to_owned());
    }
}

#[tokio::test(start_paused = true)]
async fn the_source_chain_of_each_public_error_repeats_no_cause() {
    let mut checked = Checked::default();

    check_policies(&mut checked);
    check_caches(&mut checked).await;
    check_middleware(&mut checked).await;
    check_other_wrappers(&mut checked).await;
    check_other_leaves(&mut checked);

    let mut declared = BTreeSet::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("crates")).unwrap() {
        find_error_types(&entry.unwrap().path().join("src"), &mut declared);
    }
    assert_eq!(checked.0, declared, "each public error type needs a case in this test");
}

fn check_policies(checked: &mut Checked) {
    let plain = Policy::builder().timeout(Duration::from_secs(30)).build().unwrap();
    let retrying = Policy::builder()
        .timeout(Duration::from_secs(30))
        .retry(Retry::new(MS))
        .idempotent()
        .clock(&ManualClock::new())
        .build()
        .unwrap();
    for policy in [plain, retrying] {
        let error = policy.call(|_| Err::<(), _>(query_error())).unwrap_err();
        checked.wrapper(&error, &CAUSES);
        checked.wrapper(&error.cause, &CAUSES);
        checked.leaf(&error.stop);
    }

    let limited = Policy::batch(MS).cost_limit(TokenBucket::per_minute(1)).build().unwrap();
    let error = limited.with_cost(2).call(|_| Ok::<_, QueryError>(())).unwrap_err();
    let AttemptError::RateLimited(cause) = error.cause else { panic!("{error}") };
    checked.wrapper(&error, &[&cause.to_string()]);
    checked.leaf(&cause);

    let breaker = CircuitBreaker::builder().build().unwrap();
    breaker.isolate();
    checked.leaf(&breaker.try_acquire().unwrap_err());
    checked.leaf(&BulkheadError::Full);
    checked.leaf(&DeadlineExceeded::default());
}

async fn check_caches(checked: &mut Checked) {
    let cache = Cache::<u8, u8>::new(10);
    // Expect only the outer message. A `LoadError` has no source, because the loader's error does
    // not have to implement `Error`.
    checked.wrapper(&cache.get_or_load(&1, |_| Err(query_error())).unwrap_err(), &CAUSES[..1]);

    // Also check the error of a cache whose loader calls through a policy, as in the README.
    let policy = Policy::builder()
        .timeout(Duration::from_secs(30))
        .retry(Retry::new(MS))
        .idempotent()
        .clock(&ManualClock::new())
        .build()
        .unwrap();
    let load = |_| policy.call(|_| Err(query_error()));
    checked.wrapper(cache.get_or_load(&2, load).unwrap_err().loader_error().unwrap(), &CAUSES);

    let options = WriteBehind::builder().ordered().batch_size(1).capacity(1);
    let queue = options.build(BrokenStore, tokio::spawn).unwrap();
    let result = queue.put_and_flush(1, 1).unwrap();
    checked.leaf(&queue.put(2, 2).unwrap_err());
    checked.wrapper(&queue.flush_within(1_000 * MS).await.unwrap_err(), &CAUSES);
    queue.close(MS).await.unwrap_err();
    checked.leaf(&queue.put(2, 2).unwrap_err());
    checked.leaf(&result.await.unwrap_err());
    checked.wrapper(&WriteError::Abandoned(Arc::new(query_error())), &CAUSES);
    checked.wrapper(&BatchError::All(query_error()), &CAUSES);
}

async fn check_middleware(checked: &mut Checked) {
    let server = service_fn(|request: Request<_>| {
        let frames = stream::iter([Err::<Frame<&[u8]>, _>(query_error())]);
        let response = Response::new(StreamBody::new(frames));
        ready(if request.uri() == "/body" { Ok(response) } else { Err(query_error()) })
    });
    let policy =
        Policy::builder().timeout(Duration::from_secs(30)).retry(Retry::new(MS)).build().unwrap();
    let client = PolicyLayer::new(policy).layer(server);
    let get = |path| Request::get(path).body(Body::empty()).unwrap();

    let error = client.clone().oneshot(get("/")).await.unwrap_err();
    checked.wrapper(&error, &CAUSES);

    let body = client.oneshot(get("/body")).await.unwrap().into_body();
    checked.wrapper(&body.collect().await.unwrap_err(), &CAUSES);
}

async fn check_other_wrappers(checked: &mut Checked) {
    let keys = RangeAllocator::builder(|_| ready(Err(query_error()))).build().unwrap();
    checked.wrapper(&keys.next().await.unwrap_err(), &CAUSES);

    let failed = || RedisError::Failed(query_error().into());
    checked.wrapper(&failed(), &CAUSES);
    checked.wrapper(&WorkerError::from(failed()), &CAUSES);
    checked.wrapper(&StoreError::new(failed()), &CAUSES);

    let invalid = || ConfigError::new("size", 0, "1 or more");
    checked.leaf(&invalid());
    checked.wrapper(&WorkerError::from(invalid()), &["invalid size"]);
    checked.wrapper(&CheckError::from(invalid()), &["invalid size"]);

    checked.leaf(&CounterOverflow);
    checked.wrapper(&PutError::from(CounterOverflow), &["counter overflow"]);
}

fn check_other_leaves(checked: &mut Checked) {
    let limiter = RateLimiter::new(TokenBucket::per_minute(1));
    checked.leaf(&limiter.check_n("ada", 2).into_result().unwrap_err());

    let balancer = Balancer::builder(Algorithm::RoundRobin).backend(Backend::new("a", ()));
    let balancer = balancer.build().unwrap();
    checked.leaf(&balancer.pick_if(|_| false).unwrap_err());
    checked.leaf(&balancer.drain("b").unwrap_err());

    let mut hints = HintStore::new().max_bytes(0);
    checked.leaf(&hints.push(Nanos::from_secs(0), "node", "write", 1).unwrap_err());
    checked.leaf(&DecodeError::Checksum);
    checked.leaf(&DeleteError::UnknownContext);
    checked.leaf(&HlcError::Exhausted);
    checked.leaf(&ReplicaPlanError::TooManyReplicas { found: 65 });

    checked.leaf(&CodeError::LeadingZero);
    checked.leaf(&NextError::NoLease);
    checked.leaf(&BuildError::TooLarge);
    checked.leaf(&OpenError::NotAnIndex);
    checked.leaf(&SwapError::ForeignCheckpoint);
    checked.leaf(&ServerError::ConnectionRefused);
}

/// Adds the names of the public types below `path` that derive or implement `Error`.
fn find_error_types(path: &Path, names: &mut BTreeSet<String>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            find_error_types(&entry.unwrap().path(), names);
        }
        return;
    }

    let source = fs::read_to_string(path).unwrap();
    let mut derives_error = false;
    for line in source.lines() {
        if line.starts_with("#[derive(") {
            derives_error = line.contains("Error");
        }

        let public = line.strip_prefix("pub struct ").or(line.strip_prefix("pub enum "));
        let implemented = line.strip_prefix("impl").and_then(|rest| {
            let (_, name) = rest.split_once(" Error for ").or(rest.split_once("::Error for "))?;
            Some(name)
        });
        if let Some(rest) = public.filter(|_| derives_error).or(implemented) {
            names.insert(rest.chars().take_while(char::is_ascii_alphanumeric).collect());
        }

        // A `derive` applies only to the next item, so forget it at that item's first line.
        derives_error &= !line.starts_with(char::is_alphabetic);
    }
}
