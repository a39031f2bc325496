//! Tests how a service copes with a client whose calls fail, and with backends that fail or are
//! drained.

use std::sync::atomic::Ordering::SeqCst;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use voussoir::balance::{Algorithm, Backend, Balancer};
use voussoir::breaker::BreakerState;
use voussoir::hashring::{Node, Ring};

use crate::service::{BAD_KEY, MS, SECOND, Service};

#[tokio::test(start_paused = true)]
async fn a_client_whose_calls_always_fail_does_not_harm_other_clients() {
    let service = Service::new();
    let bad = {
        let service = service.clone();
        tokio::spawn(async move {
            for _ in 0..1_000 {
                let error = service.get(13, BAD_KEY).await.expect_err("a bad request");
                assert_eq!(error.loader_error().map(|error| error.attempts), Some(1));
            }
        })
    };

    let mut key = 0;
    while !bad.is_finished() {
        let start = Instant::now();
        assert_eq!(service.get(1, key).await, Ok(key));
        assert!(start.elapsed() <= 20 * MS, "{:?}", start.elapsed());
        key += 1;
    }
    bad.await.expect("no panic");

    assert_eq!(service.breaker.state(), BreakerState::Closed);
    assert!(service.balancer.backends().iter().all(|backend| backend.available));
    service.assert_idle();
}

#[tokio::test(start_paused = true)]
async fn in_an_outage_callers_get_stale_values_and_the_backends_get_few_calls() {
    let service = Service::with_cache(|cache| {
        cache.ttl(SECOND).keep_stale(60 * SECOND).background_timeout(10 * SECOND)
    });
    let keys = 0..10;
    for key in keys.clone() {
        assert_eq!(service.get(0, key).await, Ok(key));
    }

    service.backends.are_down.store(true, SeqCst);
    sleep(2 * SECOND).await;

    let before = service.backends.calls.load(SeqCst);
    let mut callers = 0;
    let mut delayed = 0;
    for _ in 0..30 {
        for key in keys.clone() {
            let calls = (1..=20).map(|client| {
                let service = &service;
                async move {
                    let start = Instant::now();
                    assert_eq!(service.get(client, key).await, Ok(key), "the old value");
                    start.elapsed() > MS
                }
            });
            let late = join_all(calls).await;
            callers += late.len();
            delayed += late.into_iter().filter(|late| *late).count();
        }
        sleep(SECOND).await;
    }

    let calls = service.backends.calls.load(SeqCst) - before;
    println!(
        "{delayed} of {callers} callers waited for a reload, and the backends got {calls} calls"
    );
    // The outer loop above has 30 rounds. The first round makes 10 loads with 3 attempts each.
    // After that, two kinds of rounds alternate, up to 15 times each. In one kind, the first failed
    // call opens the breaker. In the other, the breaker is half-open, and admits 5 probes plus
    // every tenth caller. The other callers for the same key then wait for that caller's load.
    assert!(calls <= 10 * 3 + 15 * (1 + 5 + 10));
    assert!(delayed <= 20 * (10 + 15 * (1 + 10)));
    service.assert_idle();

    service.recover().await;
    assert_eq!(service.get(0, 1_000).await, Ok(1_000));
    service.assert_idle();
}

/// If backends have their own caches, a key should stay on its backend while other backends come
/// and go.
#[test]
fn draining_a_backend_moves_only_that_backends_keys() {
    let ids = ["a", "b", "c", "d"];
    let ring = Ring::builder().nodes(ids).build().expect("valid");
    let balancer =
        Balancer::builder(Algorithm::Random).backends(ids.map(|id| Backend::new(id, ())));
    let balancer = balancer.build().expect("valid");

    let pick = |key: u32| {
        let key = key.to_le_bytes();
        let pick = balancer.pick_ordered(ring.candidates(&key).map(Node::id)).expect("a backend");
        pick.id().to_owned()
    };
    let before: Vec<_> = (0..1_000).map(pick).collect();

    balancer.drain("b").expect("b exists");
    let smaller = ring.without_node("b").expect("b exists");
    for (key, before) in (0..).zip(&before) {
        let after = pick(key);
        assert!(after == *before || before == "b");
        assert_eq!(smaller.get(&key.to_le_bytes()).map(Node::id), Some(&*after));
    }

    balancer.undrain("b").expect("b exists");
    assert!((0..1_000).map(pick).eq(before));
}
