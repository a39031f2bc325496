use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use tokio::task::{JoinSet, yield_now};
use tokio::time::{sleep, timeout};
use voussoir_redis::{RedisError, SharedLock};

use crate::server::Server;
use crate::{connect, poll_times};

#[tokio::test(flavor = "multi_thread")]
async fn one_task_works_at_a_time_and_fences_increase() {
    let Some(server) = Server::start(&[]) else { return };
    let mut locks = Vec::new();
    for _ in 0..3 {
        locks.push(SharedLock::new(&connect(&server).await));
    }
    let (is_busy, last) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let mut tasks = JoinSet::new();
    for task in 0..8 {
        let (lock, is_busy, last) = (locks[task % 3].clone(), is_busy.clone(), last.clone());
        tasks.spawn(async move {
            for _ in 0..10 {
                let work = async |fence| {
                    assert!(!is_busy.swap(true, Ordering::SeqCst), "two tasks work");
                    assert!(last.swap(fence, Ordering::SeqCst) < fence, "the fence is too low");
                    yield_now().await;
                    is_busy.store(false, Ordering::SeqCst);
                };
                lock.run("key", work).await.unwrap();
            }
        });
    }
    tasks.join_all().await;
}

#[tokio::test]
async fn fences_increase_if_redis_loses_its_data_or_its_clock_is_set_back() {
    let Some(server) = Server::start(&[]) else { return };
    let lock = SharedLock::new(&connect(&server).await);
    let fence = async || lock.run("key", async |fence| fence).await.unwrap();
    let first = fence().await;
    redis::cmd("FLUSHALL").exec(&mut server.connection()).unwrap();
    let second = fence().await;
    assert!(second > first);
    // As if the last holder had locked an hour later.
    let later = second + 3_600_000_000;
    redis::cmd("SET").arg("lock:{:key}:fence").arg(later).exec(&mut server.connection()).unwrap();
    assert_eq!(fence().await, later + 1);
    assert_eq!(fence().await, later + 2);
}

#[tokio::test]
async fn a_stopped_holder_is_replaced_and_cannot_release_the_new_lock() {
    let Some(server) = Server::start(&[]) else { return };
    let lock =
        SharedLock::new(&connect(&server).await).with_ttl(Duration::from_millis(300)).unwrap();
    let (started, has_started) = mpsc::channel();
    let (proceed, may_proceed) = mpsc::channel::<()>();
    let url = server.url();
    // Blocking the only thread of a runtime stops the renewals, as if the process was stopped.
    let stopped = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let redis = voussoir_redis::Redis::connect(&url).await.unwrap();
            let lock = SharedLock::new(&redis.with_timeout(Duration::from_secs(5)));
            let work = async |fence| {
                started.send(fence).unwrap();
                may_proceed.recv().unwrap();
            };
            let result = lock.with_ttl(Duration::from_millis(300)).unwrap().run("key", work).await;
            // Lets the release in the background end.
            sleep(Duration::from_millis(100)).await;
            result
        })
    });
    let old_fence = has_started.recv().unwrap();
    let other = SharedLock::new(&connect(&server).await);
    let work = async |fence| {
        assert!(fence > old_fence);
        proceed.send(()).unwrap();
        let result = tokio::task::spawn_blocking(|| stopped.join().unwrap()).await.unwrap();
        assert!(matches!(result, Err(RedisError::LockLost)), "{result:?}");
        assert!(lock.try_run("key", async |_| ()).await.unwrap().is_none(), "it was released");
    };
    other.run("key", work).await.unwrap();
    assert!(lock.try_run("key", async |_| ()).await.unwrap().is_some());
}

#[tokio::test]
async fn work_can_take_longer_than_the_ttl() {
    let Some(server) = Server::start(&[]) else { return };
    let ttl = Duration::from_secs(2);
    let lock = SharedLock::new(&connect(&server).await).with_ttl(ttl).unwrap();
    let work = async |_| {
        let start = Instant::now();
        while start.elapsed() < ttl * 3 / 2 {
            assert!(lock.try_run("key", async |_| ()).await.unwrap().is_none());
            sleep(Duration::from_millis(20)).await;
        }
    };
    lock.run("key", work).await.unwrap();
}

#[tokio::test]
async fn a_holder_that_loses_the_lock_stops_working() {
    let Some(server) = Server::start(&[]) else { return };
    let lock =
        SharedLock::new(&connect(&server).await).with_ttl(Duration::from_millis(500)).unwrap();
    let remove = async |_| {
        redis::cmd("DEL").arg("lock:{:key}").exec(&mut server.connection()).unwrap();
        pending::<()>().await;
    };
    let limit = Duration::from_secs(20);
    let result = timeout(limit, lock.run("key", remove)).await.expect("the work was stopped");
    assert!(matches!(result, Err(RedisError::LockLost)));
    let stop = async |_| {
        server.signal("-STOP");
        pending::<()>().await;
    };
    let result = timeout(limit, lock.run("key", stop)).await.expect("the work was stopped");
    assert!(matches!(result, Err(RedisError::LockLost)));
}

#[tokio::test]
async fn a_future_that_is_dropped_at_any_await_releases_the_lock() {
    let Some(server) = Server::start(&[]) else { return };
    let lock =
        SharedLock::new(&connect(&server).await).with_ttl(Duration::from_secs(3600)).unwrap();
    for polls in 0.. {
        let result = poll_times(polls, lock.run("key", |_| yield_now())).await;
        // Waits for an hour if the lock was not released.
        let next = timeout(Duration::from_secs(20), lock.run("key", async |_| ()));
        next.await.expect("the lock was released").unwrap();
        if result.is_some() {
            assert!(polls > 2, "the future had too few awaits to drop it");
            break;
        }
    }
}

#[tokio::test]
async fn a_lock_whose_release_fails_is_released_when_the_server_is_back() {
    let Some(server) = Server::start(&[]) else { return };
    let redis = voussoir_redis::Redis::connect(&server.url()).await.unwrap();
    let lock = SharedLock::new(&redis).with_ttl(Duration::from_secs(3600)).unwrap();
    let work = async |_| {
        server.signal("-STOP");
        // Until calls are no longer sent.
        while !matches!(lock.try_run("other", async |_| ()).await, Err(RedisError::Open(_))) {}
    };
    lock.run("key", work).await.unwrap();
    server.signal("-CONT");
    let lock = SharedLock::new(&connect(&server).await);
    let next = timeout(Duration::from_secs(20), lock.run("key", async |_| ()));
    next.await.expect("the lock was released").unwrap();
}

#[tokio::test]
async fn a_ttl_of_zero_is_rejected_and_a_fence_outlives_a_week() {
    let Some(server) = Server::start(&[]) else { return };
    let lock = SharedLock::new(&connect(&server).await);
    lock.run("key", async |_| ()).await.unwrap();
    let seconds: u32 =
        redis::Cmd::ttl("lock:{:key}:fence").query(&mut server.connection()).unwrap();
    assert!(seconds > 7 * 86_400);
    assert_eq!(lock.with_ttl(Duration::ZERO).unwrap_err().option(), "ttl");
}

#[tokio::test]
async fn attempts_during_an_outage_do_not_pile_up_tasks() {
    let Some(mut server) = Server::start(&[]) else { return };
    let lock = SharedLock::new(&connect(&server).await);
    server.kill();
    for _ in 0..1_000 {
        assert!(lock.try_run("job", async |_| ()).await.is_err());
    }
    let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    assert!(tasks < 100, "{tasks}");
}
