//! Ordinary programs that cancel retries. The calls that someone waits for must not fail.

use std::future::ready;

use futures_util::future::{select_ok, try_join_all};
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use tokio::time::{Instant, sleep, timeout};

use super::scene::{HANG, Scene, ask, call, retrying};
use crate::common::{MS, SECOND};

#[tokio::test(start_paused = true)]
async fn users_reload_during_a_cold_start() {
    let scene = Scene::new();
    let policy = retrying(2 * SECOND);

    for round in Scene::rounds() {
        let awake = Instant::now() + scene.millis(3_000..5_900);
        let page = || try_join_all((0..=round % 4).map(|_| ask(&policy, awake)));
        if scene.happens(30) {
            _ = timeout(scene.millis(1_500..4_000), page()).await;
        }
        scene.count(page().await.is_ok());

        sleep(10 * SECOND).await;
        _ = page().await;
        sleep(900 * SECOND).await;
    }
    scene.assert_unharmed(0.0);
}

#[tokio::test(start_paused = true)]
async fn users_reload_again_and_again_while_a_model_loads() {
    let scene = Scene::new();
    let policy = retrying(10 * SECOND);

    for _ in Scene::rounds() {
        let awake = Instant::now() + scene.millis(20_000..45_000);
        while scene.happens(30) {
            _ = timeout(scene.millis(5_000..20_000), ask(&policy, awake)).await;
        }
        scene.count(ask(&policy, awake).await.is_ok());

        sleep(60 * SECOND).await;
        _ = ask(&policy, awake).await;
        sleep(900 * SECOND).await;
    }
    scene.assert_unharmed(43.0);
}

/// The service falls asleep after an idle minute, and takes 3 s to wake.
#[tokio::test(start_paused = true)]
async fn visitors_leave_during_separate_cold_starts() {
    for (calls, idle) in [(1, 120_000..120_001), (3, 5_000..300_000)] {
        let scene = Scene::new();
        let policy = retrying(2 * SECOND);

        for _ in Scene::rounds() {
            let idle = scene.millis(idle.clone());
            sleep(idle).await;

            let awake = Instant::now() + u32::from(idle > 60 * SECOND) * 3 * SECOND;
            let visit = stream::iter(0..calls).map(Ok).try_for_each(|_| ask(&policy, awake));
            if scene.happens(30) {
                _ = timeout(2_500 * MS, visit).await;
            } else {
                scene.count(visit.await.is_ok());
            }
        }
        scene.assert_unharmed(0.0);
    }
}

#[tokio::test(start_paused = true)]
async fn someone_types_during_a_stall() {
    let scene = Scene::new();
    let policy = retrying(SECOND);

    for _ in Scene::rounds() {
        let awake = Instant::now() + scene.millis(2_000..4_400);
        scene.type_ahead(async || ask(&policy, awake).await).await;
        scene.count(ask(&policy, awake).await.is_ok());

        sleep(10 * SECOND).await;
        _ = ask(&policy, awake).await;
        sleep(900 * SECOND).await;
    }
    scene.assert_unharmed(5.6);
}

#[tokio::test(start_paused = true)]
async fn a_worker_cancels_its_loop_and_saves_its_position() {
    let scene = Scene::new();

    for _ in Scene::rounds() {
        let policy = retrying(2 * SECOND);
        let awake = Instant::now() + scene.millis(2_000..6_000);
        let work = stream::repeat(()).then(|()| ask(&policy, awake)).count();
        _ = timeout(scene.millis(0..4_000), work).await;

        scene.count(ask(&policy, awake).await.is_ok());
    }
    scene.assert_unharmed(0.0);
}

#[tokio::test(start_paused = true)]
async fn a_failed_check_cancels_the_joined_calls_of_a_page() {
    let scene = Scene::new();
    let policy = retrying(SECOND);
    let time = |_| scene.millis(20..80) + scene.sometimes(10, HANG);

    for _ in Scene::rounds() {
        let page = try_join_all((0..6).map(|_| call(&policy, time)));
        if scene.happens(20) {
            _ = timeout(scene.millis(0..2_000), page).await;
        } else {
            scene.count(page.await.is_ok());
        }
        sleep(5 * SECOND).await;
    }
    scene.assert_unharmed(0.8);
}

#[tokio::test(start_paused = true)]
async fn two_providers_race() {
    let scene = Scene::new();
    let policy = retrying(SECOND);

    for _ in Scene::rounds() {
        let first = call(&policy, |_| scene.millis(300..700) + scene.sometimes(20, HANG));
        let answer = if scene.happens(30) { Err(()) } else { Ok(()) };
        let second = sleep(scene.millis(1_000..1_600)).map(move |()| answer);

        scene.count(select_ok([first.boxed_local(), second.boxed_local()]).await.is_ok());
        sleep(5 * SECOND).await;
    }
    scene.assert_unharmed(0.3);
}

#[tokio::test(start_paused = true)]
async fn a_flaky_backup_seldom_wins_its_race() {
    let scene = Scene::new();
    let policy = retrying(2 * SECOND);
    let work = async |_| {
        if scene.happens(30) {
            return Err(());
        }
        sleep(900 * MS + scene.sometimes(10, HANG)).await;
        Ok(())
    };

    for _ in Scene::rounds() {
        for _ in 0..5 {
            _ = timeout(500 * MS, policy.call_async(work)).await;
            sleep(5 * SECOND).await;
        }
        scene.count(policy.call_async(work).await.is_ok());
    }
    scene.assert_unharmed(5.0);
}

/// One replica hangs for good, and the network sometimes drops out.
#[tokio::test(start_paused = true)]
async fn two_of_three_replicas_are_enough() {
    let scene = Scene::new();
    let policy = retrying(SECOND);

    for _ in Scene::rounds() {
        let awake = Instant::now() + scene.sometimes(10, 1_500 * MS);
        let replies = [awake, awake, awake + HANG].map(|awake| ask(&policy, awake));
        let answers = FuturesUnordered::from_iter(replies).filter(|reply| ready(reply.is_ok()));

        scene.count(answers.take(2).count().await == 2);
        sleep(5 * SECOND).await;
    }
    scene.assert_unharmed(0.0);
}

#[tokio::test(start_paused = true)]
async fn users_tap_again_on_a_flaky_network() {
    let scene = Scene::new();
    let policy = retrying(SECOND);

    for _ in Scene::rounds() {
        let awake = Instant::now() + scene.sometimes(20, scene.millis(1_000..3_000));
        if scene.happens(30) {
            _ = timeout(scene.millis(1_000..2_000), ask(&policy, awake)).await;
        }
        scene.count(ask(&policy, awake).await.is_ok());
        sleep(20 * SECOND).await;
    }
    scene.assert_unharmed(0.0);
}

#[tokio::test(start_paused = true)]
async fn callers_leave_a_round_robin_with_a_hung_server() {
    let scene = Scene::new();
    let policy = retrying(SECOND);
    let servers = std::cell::RefCell::new([HANG, 300 * MS, 300 * MS].into_iter().cycle());

    for _ in Scene::rounds() {
        let request = call(&policy, |_| servers.borrow_mut().next().unwrap());
        if scene.happens(30) {
            _ = timeout(scene.millis(1_000..1_500), request).await;
        } else {
            scene.count(request.await.is_ok());
        }
        sleep(2 * SECOND).await;
    }
    scene.assert_unharmed(0.0);
}

#[tokio::test(start_paused = true)]
async fn a_batch_skips_the_chunks_that_take_too_long() {
    let scene = Scene::new();
    let policy = retrying(2 * SECOND);
    let mut awake = Instant::now();

    for _ in Scene::rounds() {
        if awake < Instant::now() && scene.happens(5) {
            awake = Instant::now() + scene.millis(2_000..6_000);
        }
        let chunk = stream::iter(0..16).map(Ok).try_for_each_concurrent(8, |_| ask(&policy, awake));
        scene.count(timeout(3 * SECOND, chunk).await == Ok(Ok(())));
    }
    scene.assert_unharmed(4.9);
}
