//! Locks and idempotency keys on a server that evicts keys when it is full, as hosted ones do.

use std::assert_matches;
use std::collections::HashMap;
use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use redis::cluster_routing::Slot;
use tokio::time::sleep;
use voussoir_core::{Claim, ClaimRequest, IdempotencyStore};
use voussoir_redis::{Redis, RedisError, SharedIdempotencyTable, SharedLock};

use crate::deployment::{self, LOGIN, words};
use crate::proxy::Proxy;
use crate::server::{Server, wait_until};
use crate::visibility::Log;
use crate::work::{Work, run_payment};
use crate::{eventually, patient, try_connect};

const HOUR: Duration = Duration::from_hours(1);
const ALLKEYS: &str = "--maxmemory-policy allkeys-lru";

pub(crate) fn hosted_server(options: &str) -> Option<Server> {
    deployment::server(&words(&format!(
        "--maxmemory 4mb --maxmemory-policy volatile-lru {options}"
    )))
}

pub(crate) async fn connect(server: &Server) -> Redis {
    patient(try_connect(&server.url().replace("://", &format!("://{LOGIN}"))).await.unwrap())
}

/// Caches 10 MB of pages, and returns their keys. In a cluster, `server` must have the slot of
/// `tag`.
pub(crate) fn fill_cache(server: &Server, tag: &str) -> Vec<String> {
    let mut connection = server.connection();
    let page = "x".repeat(50_000);
    let keys: Vec<_> = (0..200).map(|number| format!("{{{tag}}}{number}")).collect();

    for key in &keys {
        redis::cmd("SETEX").arg((key, 600, &page)).exec(&mut connection).unwrap();
    }
    keys
}

/// Fills the cache, and empties it again.
fn overfill(server: &Server) {
    redis::cmd("DEL").arg(fill_cache(server, "page")).exec(&mut server.connection()).unwrap();
}

/// Makes a server with a `volatile` policy evict every key that it may.
pub(crate) fn evict_all(server: &Server) {
    let (_, limit): (String, u64) = server.query("CONFIG GET maxmemory");
    server.run("CONFIG SET maxmemory 1");
    wait_until("no key has an expiry", || {
        server.info::<String>("db0").is_none_or(|keys| keys.contains("expires=0"))
    });
    server.run(&format!("CONFIG SET maxmemory {limit}"));
}

/// Asks for 50 jobs and for 50 payments by 25 clients, and returns how many of each have run.
async fn runs(redis: &Redis, name: &str) -> [u32; 2] {
    let mut runs = [0; 2];
    for number in 0..50 {
        let key = format!("{name}{number}");
        let client = (number % 25).to_string();
        let payment = ClaimRequest::new(&client, &key, 100);

        runs[0] += u32::from(Work::Job.run(redis, &key).await == Ok(true));
        runs[1] += u32::from(run_payment(redis, payment).await == Ok(true));
    }
    runs
}

/// Returns the number of names and tokens in all ledgers.
fn ledger_entries(server: &Server) -> u32 {
    let ledgers: Vec<String> = server.query("KEYS *ledger");
    let mut connection = server.connection();
    let count = |ledger: &String| -> u32 {
        redis::cmd("ZCOUNT").arg((ledger, "-inf", "(+inf")).query(&mut connection).unwrap()
    };
    ledgers.iter().map(count).sum()
}

async fn claim(table: &SharedIdempotencyTable, key: &str) -> Claim {
    table.claim(ClaimRequest::new("ada", key, 100)).await
}

#[tokio::test]
async fn an_empty_hosted_server_grants_whatever_it_forbids() {
    for (options, acl) in [
        ("", ""),
        ("--rename-command CONFIG hidden", ""),
        ("--rename-command INFO hidden", ""),
        ("", "-info"),
    ] {
        let options = words(&format!("--maxmemory 1gb --maxmemory-policy volatile-lru {options}"));
        let options: Vec<_> = options.iter().map(String::as_str).collect();
        let Some(server) = Server::start(&options) else { return };
        // An ACL cannot name a command that was renamed.
        let rules = deployment::documented_acl();
        let is_renamed = options.contains(&"INFO");
        server.run(&if is_renamed { rules.replace("+info", "") } else { format!("{rules} {acl}") });

        let (log, _guard) = Log::start();
        let redis = connect(&server).await;
        let has_warned = log.take_lines().concat().contains("Redis refuses INFO");
        assert_eq!(has_warned, is_renamed || acl == "-info", "{options:?} {acl}");

        for work in Work::ALL {
            assert_eq!(work.run(&redis, "k").await, Ok(true), "{options:?} {acl}");
            assert_eq!(work.run(&redis, "k").await, Ok(false), "{options:?} {acl}");
        }
    }
}

/// Checks the work of a service whose `servers` are also its cache. Each has a tag in its slots.
async fn assert_all_work_runs_once(redis: &Redis, servers: &[(&Server, &str)], case: &str) {
    assert_eq!(runs(redis, "old").await, [50; 2], "{case}");

    for (server, tag) in servers {
        evict_all(server);
        fill_cache(server, tag);
    }
    assert_eq!(runs(redis, "old").await, [0; 2], "{case}");
    assert_eq!(runs(redis, "new").await, [50; 2], "{case}");
    assert_eq!(runs(redis, "new").await, [0; 2], "{case}");

    let unchecked = redis.clone().with_eviction_check(false);
    assert_eq!(runs(&unchecked, "old").await, [50; 2], "{case}");
}

#[tokio::test]
async fn beside_a_full_cache_all_work_runs_once() {
    for (policy, rule) in [("lru", "+info"), ("lru", "-info"), ("ttl", "-info")] {
        let options = format!("--maxmemory-policy volatile-{policy}");
        let Some(server) = hosted_server(&options) else { return };
        server.run(&format!("ACL SETUSER app {rule}"));

        let case = format!("{policy} {rule}");
        assert_all_work_runs_once(&connect(&server).await, &[(&server, "page")], &case).await;
    }
}

#[tokio::test]
async fn beside_a_full_cache_all_work_runs_once_in_a_cluster() {
    let options = || words("--maxmemory 6mb --maxmemory-policy volatile-lru");
    let Some(nodes) = deployment::cluster(2, 0, options) else { return };

    for rule in ["+info", "-info"] {
        for node in &nodes {
            node.run("FLUSHALL");
            node.run(&format!("ACL SETUSER app {rule}"));
        }
        let redis = patient(try_connect(&deployment::cluster_url(&nodes)).await.unwrap());
        assert_all_work_runs_once(&redis, &[(&nodes[0], "b"), (&nodes[1], "a")], rule).await;
    }
}

/// A restart and a failover also reset the count of evictions.
#[tokio::test]
async fn evicted_work_does_not_repeat_after_the_server_has_changed() {
    for change in ["CONFIG RESETSTAT", "CONFIG SET maxmemory-policy noeviction"] {
        let Some(server) = hosted_server("") else { return };
        let redis = connect(&server).await;
        assert_eq!(runs(&redis, "k").await, [50; 2]);

        evict_all(&server);
        server.run(change);
        assert_eq!(runs(&redis, "k").await, [0; 2], "{change}");
    }
}

#[tokio::test]
async fn a_running_job_keeps_its_lock_through_an_eviction() {
    let Some(server) = hosted_server("") else { return };
    let locks = SharedLock::new(&connect(&server).await).ttl(Duration::from_secs(4)).unwrap();
    let is_free =
        async |locks: &SharedLock| locks.try_run("invoices", async |_| ()).await.unwrap().is_some();

    let job = async |_| {
        evict_all(&server);
        assert!(!is_free(&locks).await);

        // A handle without the eviction check only looks at the lock's own key.
        let is_restored = async || server.query::<bool>("EXISTS lock:{3}:invoices");
        eventually("a renewal has restored the key", is_restored).await;
        evict_all(&server);
    };
    locks.run("invoices", job).await.unwrap();

    // The release has freed the lock at once. The next holder's release starts its `min_hold`.
    let jobs = locks.clone().min_hold(HOUR).unwrap();
    assert_eq!(jobs.try_run("invoices", async |_| evict_all(&server)).await.unwrap(), Some(()));
    evict_all(&server);
    assert!(!is_free(&locks).await);
}

#[tokio::test]
async fn a_former_holder_cannot_free_the_evicted_lock_of_the_next() {
    let Some(server) = hosted_server("") else { return };
    let redis = connect(&server).await;
    let locks = SharedLock::new(&redis).ttl(HOUR / 2).unwrap();

    let lose_the_lock = async |_| {
        free_by_hand(&server);
        assert_eq!(Work::Job.run(&redis, "invoices").await, Ok(true));
        evict_all(&server);
    };
    let result = locks.run("invoices", lose_the_lock).await;

    assert_matches!(result, Err(RedisError::LockLost));
    assert_eq!(Work::Job.run(&redis, "invoices").await, Ok(false));
}

/// Returns the commands that the page of `SharedLock::new` prints.
fn commands_to_free_a_lock() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("../../src/lock.rs").lines();
    let lines = lines.map(|line| line.trim().trim_start_matches("/// "));
    lines.skip_while(|line| *line != "```text").skip(1).take_while(|line| *line != "```")
}

fn free_by_hand(server: &Server) {
    commands_to_free_a_lock().for_each(|command| crate::stored::load(server, command));
}

#[tokio::test]
async fn an_operator_who_types_slowly_can_free_the_lock_of_a_hung_holder() {
    let Some(server) = hosted_server("") else { return };
    let redis = connect(&server).await;
    let locks = SharedLock::new(&redis).ttl(Duration::from_secs(3)).unwrap();

    let hang = async |_| {
        for command in commands_to_free_a_lock() {
            let calls = server.calls_of("pexpire");
            eventually("the lock is renewed", async || server.calls_of("pexpire") > calls).await;
            crate::stored::load(&server, command);
        }
        assert_eq!(Work::Job.run(&redis, "invoices").await, Ok(true));
        pending::<()>().await;
    };
    assert_matches!(locks.run("invoices", hang).await, Err(RedisError::LockLost));
    assert_eq!(Work::Job.run(&redis, "invoices").await, Ok(false));
}

#[tokio::test]
async fn an_operator_can_free_a_lock() {
    for (policy, is_del_enough) in [("noeviction", true), ("volatile-lru", false)] {
        let Some(server) = hosted_server(&format!("--maxmemory-policy {policy}")) else { return };
        let redis = connect(&server).await;
        assert_eq!(Work::Job.run(&redis, "invoices").await, Ok(true));

        server.run("DEL lock:{3}:invoices");
        assert_eq!(Work::Job.run(&redis, "invoices").await, Ok(is_del_enough), "{policy}");

        free_by_hand(&server);
        assert_eq!(Work::Job.run(&redis, "invoices").await, Ok(true), "{policy}");
    }
}

#[test]
fn the_evicted_lock_of_a_dead_process_ends_with_its_ttl() {
    let Some(server) = hosted_server("") else { return };
    let process = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let locks = async || SharedLock::new(&connect(&server).await).ttl(Duration::from_secs(2));

    let dead = process();
    let holder = dead.block_on(locks()).unwrap();
    let (started, has_started) = tokio::sync::oneshot::channel();
    let job = async |_| {
        started.send(()).unwrap();
        pending::<()>().await;
    };
    dead.spawn(async move { holder.run("k", job).await });
    dead.block_on(has_started).unwrap();
    evict_all(&server);

    // Nobody drives the runtime `dead`, so it neither renews nor releases its lock.
    let next = process().block_on(async {
        locks().await.unwrap().run_within("k", Duration::from_secs(30), async |_| ()).await
    });
    assert_eq!(next.unwrap(), Some(()));
}

#[tokio::test]
async fn a_running_request_can_end_after_its_key_was_evicted() {
    let Some(server) = hosted_server("") else { return };
    let table = SharedIdempotencyTable::new(&connect(&server).await, "test", 10);
    let table = table.lease(Duration::from_secs(3)).unwrap();

    let Claim::Granted(end) = claim(&table, "k").await else { panic!("the key is new") };
    evict_all(&server);
    let is_restored = async || matches!(claim(&table, "k").await, Claim::Running);
    eventually("a renewal has restored the key", is_restored).await;

    // The request had no effect, so its retry may run.
    evict_all(&server);
    end(None).await;
    eventually("the key is released", async || ledger_entries(&server) == 0).await;
    let Claim::Granted(end) = claim(&table, "k").await else { panic!("the key is free") };

    evict_all(&server);
    end(Some(b"paid".to_vec())).await;
    assert!(matches!(claim(&table, "k").await, Claim::Stored(it) if it == b"paid"));
}

#[tokio::test]
async fn an_evicted_request_repeats_only_between_idempotent_handlers() {
    let Some(server) = hosted_server("") else { return };
    let redis = connect(&server).await;
    let pay = async |key, is_idempotent| {
        let mut request = ClaimRequest::new("ada", key, 100);
        request.takes_over = is_idempotent;
        run_payment(&redis, request).await
    };
    assert_eq!((pay("before", false).await, pay("after", true).await), (Ok(true), Ok(true)));

    evict_all(&server);
    let (log, _guard) = Log::start();
    for _ in 0..3 {
        assert_eq!(pay("before", true).await, Ok(false));
    }
    assert_eq!(pay("after", true).await, Ok(true));
    assert_eq!(log.take_lines().concat().matches("has evicted an idempotency key").count(), 1);
}

#[tokio::test]
async fn ledgers_forget_released_and_expired_work() {
    let Some(server) = hosted_server("") else { return };
    server.run("ACL SETUSER app -info");
    let redis = connect(&server).await;
    let locks = SharedLock::new(&redis);

    for _ in 0..100 {
        assert_eq!(locks.try_run("cart", async |_| ()).await.unwrap(), Some(()));
    }
    assert_eq!(ledger_entries(&server), 0);

    // Each round has new keys, which outnumber the groups of locks, and repeats one old key.
    let second = Duration::from_secs(1);
    let jobs = locks.min_hold(second).unwrap();
    let table = SharedIdempotencyTable::new(&redis, "test", 1_000).retention(second).unwrap();
    for round in 0..2 {
        sleep(second * round * 11 / 10).await;
        let keys = (0..600).map(|number| format!("{}", number * (1 + round * 1_000)));
        join_all(keys.map(async |key| {
            assert_eq!(jobs.try_run(&key, async |_| ()).await.unwrap(), Some(()));
            let Claim::Granted(keep) = claim(&table, &key).await else { panic!("{key} is used") };
            keep(Some(Vec::new())).await;
        }))
        .await;

        // A held lock has a name and a token, and a stored response only a name.
        assert!(ledger_entries(&server) <= 3 * 600, "{}", ledger_entries(&server));
    }
}

/// Ledgers cannot be evicted, so they can fill a server, which then refuses every new grant.
#[tokio::test]
async fn a_server_that_is_full_of_ledgers_recovers_when_their_work_ends() {
    let Some(server) = hosted_server("") else { return };
    let redis = connect(&server).await;
    let second = Duration::from_secs(1);
    let jobs = SharedLock::new(&redis).min_hold(second).unwrap();
    let table = SharedIdempotencyTable::new(&redis, "test", 10).retention(second).unwrap();

    assert_eq!(jobs.try_run("k", async |_| ()).await.unwrap(), Some(()));
    let Claim::Granted(keep) = claim(&table, "old").await else { panic!("the key is new") };
    keep(Some(Vec::new())).await;
    server.run("CONFIG SET maxmemory 1");
    sleep(second * 11 / 10).await;

    assert!(matches!(claim(&table, "new").await, Claim::Granted(_)));
    assert_eq!(jobs.try_run("k", async |_| ()).await.unwrap(), Some(()));

    // Nothing else has ended, so nothing makes room.
    assert!(matches!(claim(&table, "newer").await, Claim::Unavailable));
}

#[tokio::test]
async fn under_an_allkeys_policy_no_work_repeats() {
    for policy in ["allkeys-lru", "allkeys-random"] {
        let Some(server) = hosted_server(&format!("--maxmemory-policy {policy}")) else { return };
        let redis = connect(&server).await;
        assert_eq!(runs(&redis, "k").await, [50; 2]);

        overfill(&server);
        assert_eq!(runs(&redis, "k").await, [0; 2], "{policy}");
        assert_ne!(runs(&redis.with_eviction_check(false), "k").await, [0; 2], "{policy}");
    }
}

#[tokio::test]
async fn refusals_name_the_policy_and_end_with_noeviction() {
    let Some(server) = hosted_server(ALLKEYS) else { return };
    let redis = connect(&server).await;
    overfill(&server);
    let (log, _guard) = Log::start();

    for _ in 0..10 {
        assert!(Work::Payment.run(&redis, "k").await.is_err());
    }
    let lines = log.take_lines();
    assert_matches!(&lines[..], [line] if line.contains("allkeys-lru"));

    let error = SharedLock::new(&redis).run("k", async |_| ()).await.unwrap_err();
    assert_matches!(error, RedisError::InvalidSetup { .. });
    assert!(error.to_string().contains("allkeys-lru"), "{error}");
    assert_eq!((redis.stats().failed_calls, redis.stats().is_available), (11, true));
    assert_eq!(server.query::<u32>("DBSIZE"), 0);

    server.run("CONFIG SET maxmemory-policy noeviction");
    for work in Work::ALL {
        assert_eq!(work.run(&redis, "k").await, Ok(true));
    }
}

#[tokio::test]
async fn an_evicting_server_still_serves_what_cannot_run_twice() {
    let Some(server) = hosted_server(ALLKEYS) else { return };
    let redis = connect(&server).await;
    overfill(&server);

    let mut idempotent = ClaimRequest::new("ada", "k", 100);
    idempotent.takes_over = true;
    assert_eq!(run_payment(&redis, idempotent).await, Ok(true));
    assert_eq!(Work::Job.run(&redis.clone().with_eviction_check(false), "k").await, Ok(true));

    for work in Work::ALL {
        assert_eq!(work.run(&redis, "k").await, Ok(false));
    }
}

/// The proxy plays a host name that moves to the new primary, while open connections stay.
#[tokio::test]
async fn grants_resume_after_a_failover_from_an_evicting_server() {
    for work in Work::ALL {
        let Some(old) = hosted_server(ALLKEYS) else { return };
        let new = hosted_server(ALLKEYS).unwrap();
        let proxy = Proxy::start(old.port(), Duration::ZERO).await;
        let redis = patient(try_connect(&proxy.url()).await.unwrap());
        overfill(&old);
        assert!(work.run(&redis, "k").await.is_err());

        old.run(&format!("REPLICAOF 127.0.0.1 {}", new.port()));
        proxy.set_target(new.port());
        assert_eq!(work.run(&redis, "k").await, Ok(true), "{work:?}");
    }
}

/// Nobody adds an entry to the ledger of a slot whose clients have all left.
#[tokio::test]
async fn the_ledgers_of_unused_slots_are_swept() {
    // Each number is a hash tag. One entry of its ledgers has ended, and the other has not.
    const FILL: &str = "for _, tag in ipairs(ARGV) do
        local key, member = 'limit:{' .. ('30'):rep(20) .. '}:' .. tag, ('0'):rep(20) .. tag
        redis.call('MSET', key .. 'ended', '', key .. 'current', '')
        local ledger = 'limit:{' .. tag .. '} ledger'
        redis.call('ZADD', ledger, 1, member .. 'ended', 1e6, member .. 'current')
        redis.call('ZADD', 'idempotency:{' .. tag .. '} ledger', 1, 'ended', 1e15, 'current')
    end";
    const COUNT: &str = "local counts = { 0, 0, 0, 0 }
    for _, tag in ipairs(ARGV) do
        for i, name in ipairs({ 'ended', 'current' }) do
            local key = 'limit:{' .. ('30'):rep(20) .. '}:' .. tag .. name
            counts[i] = counts[i] + redis.call('EXISTS', key)
            local score = redis.call('ZSCORE', 'idempotency:{' .. tag .. '} ledger', name)
            counts[i + 2] = counts[i + 2] + (score and 1 or 0)
        end
    end
    return counts";

    let Some(server) = Server::start(&[]) else { return };
    let redis = crate::connect(&server).await;
    let budget = crate::options("fixed 100/month").build(&redis).unwrap();
    let use_ledgers = async || {
        assert!(budget.check("ada").await.is_allowed());
        Work::Payment.run(&redis, "k").await.unwrap();
    };
    use_ledgers().await;

    let slots = (0..110_000).rev().map(|tag: u32| (Slot::for_key(tag.to_string()), tag));
    let tags: Vec<_> = slots.collect::<HashMap<_, _>>().into_values().collect();
    let eval = |script| redis::cmd("EVAL").arg((script, 0, &tags)).take();
    eval(FILL).exec(&mut server.connection()).unwrap();

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(10)).await;
    tokio::time::resume();
    use_ledgers().await;

    let count = || eval(COUNT).query::<[usize; 4]>(&mut server.connection()).unwrap();
    let is_swept = async || matches!(count(), [..16_384, 16_384, ..16_384, 16_384]);
    eventually("a ledger of each kind is swept", is_swept).await;
}
