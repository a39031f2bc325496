//! Ordinary programs that cancel hedges. The calls that someone waits for must stay quick.

use std::time::Duration;

use futures_util::future::{select_ok, try_join_all};
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::{sleep, timeout};

use super::scene::{Scene, call, hedging};
use crate::common::{MS, SECOND};

/// Returns the `pause` of a replica for a first attempt. A hedge goes to another replica.
fn unless_hedge(is_hedge: bool, pause: Duration) -> Duration {
    if is_hedge { Duration::ZERO } else { pause }
}

#[tokio::test(start_paused = true)]
async fn someone_types() {
    let scene = Scene::new();
    let policy = hedging(250 * MS);
    let time = |_| scene.millis(100..250) + scene.sometimes(4, 2 * SECOND);

    for _ in Scene::rounds() {
        scene.type_ahead(async || call(&policy, time).await).await;
        scene.expect_quick(call(&policy, time)).await;
        sleep(10 * SECOND).await;
    }
    scene.assert_unharmed(0.2);
}

#[tokio::test(start_paused = true)]
async fn someone_types_while_a_replica_hangs() {
    let scene = Scene::new();
    let policy = hedging(250 * MS);
    let time = |is_hedge| scene.millis(100..250) + unless_hedge(is_hedge, 5 * SECOND);

    for _ in Scene::rounds().step_by(5) {
        scene.type_ahead(async || call(&policy, time).await).await;
        scene.expect_quick(call(&policy, time)).await;

        // Healthy calls earn the hedges back.
        for _ in 0..60 {
            call(&policy, |_| Duration::ZERO).await.unwrap();
        }
    }
    scene.assert_unharmed(0.0);
}

#[tokio::test(start_paused = true)]
async fn users_navigate_away_while_a_replica_hangs() {
    let scene = Scene::new();
    let policy = hedging(200 * MS);

    for number in 0..5 * Scene::rounds().end {
        let hangs = number % 100 < 20 && number % 3 == 0;
        let pause = u32::from(hangs) * 5 * SECOND;
        let page = call(&policy, |is_hedge| scene.millis(100..200) + unless_hedge(is_hedge, pause));

        if scene.happens(20) {
            _ = timeout(scene.millis(0..600), page).await;
        } else if hangs {
            scene.expect_quick(page).await;
        } else {
            page.await.unwrap();
        }
        sleep(SECOND).await;
    }
    scene.assert_unharmed(0.0);
}

#[tokio::test(start_paused = true)]
async fn two_providers_race() {
    let scene = Scene::new();
    let policies = [hedging(100 * MS), hedging(100 * MS)];
    let provider = async |index: u8| {
        sleep(u32::from(index) * 50 * MS).await;
        let time = |_| scene.millis(50..100) + scene.sometimes(5, 2 * SECOND);
        call(&policies[usize::from(index)], time).await?;
        if scene.happens(30) { Err(()) } else { Ok(()) }
    };

    for _ in Scene::rounds() {
        scene.expect_quick(select_ok([0, 1].map(|index| provider(index).boxed_local()))).await;
        sleep(SECOND).await;
    }
    scene.assert_unharmed(0.2);
}

#[tokio::test(start_paused = true)]
async fn a_failed_sibling_cancels_the_joined_calls_of_a_page() {
    for (calls, canceled_percent, usual_percent) in [(10, 10, 1.5), (3, 30, 0.0)] {
        let scene = Scene::new();
        let policy = hedging(50 * MS);

        for _ in Scene::rounds() {
            let pause = scene.sometimes(4, 2 * SECOND);
            let time = |is_hedge| scene.millis(30..50) + unless_hedge(is_hedge, pause);
            let page = try_join_all((0..calls).map(|_| call(&policy, time)));

            if scene.happens(canceled_percent) {
                _ = timeout(scene.millis(0..150), page).await;
            } else {
                scene.expect_quick(page).await;
            }
            sleep(SECOND).await;
        }
        scene.assert_unharmed(usual_percent);
    }
}

#[tokio::test(start_paused = true)]
async fn some_calls_end_in_a_slow_error() {
    let scene = Scene::new();
    let policy = hedging(50 * MS);
    let time = |_| scene.millis(10..50) + scene.sometimes(4, 2 * SECOND);

    for _ in Scene::rounds() {
        if scene.happens(2) {
            policy.call_async(|_| sleep(200 * MS).map(Err::<(), ()>)).await.unwrap_err();
        }
        scene.expect_quick(call(&policy, time)).await;
        sleep(SECOND).await;
    }
    scene.assert_unharmed(0.2);
}

#[tokio::test(start_paused = true)]
async fn a_batch_limits_the_time_of_each_job() {
    let scene = Scene::new();
    let policy = hedging(50 * MS);
    let time = |_| scene.millis(10..50) + scene.sometimes(4, 2 * SECOND);
    let job = async |_| {
        if scene.happens(2) {
            timeout(300 * MS, call(&policy, |_| SECOND)).await.unwrap_err();
        }
        scene.count(timeout(300 * MS, call(&policy, time)).await.is_ok());
    };

    stream::iter(Scene::rounds()).for_each_concurrent(16, job).await;
    scene.assert_unharmed(0.2);
}
