//! Tests idempotency during deploys, when processes shut down and a retry can reach another version
//! of the service.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};

use axum::{Router, routing::any};
use http::StatusCode;
use tokio::time::{sleep, timeout};
use voussoir_tower::IdempotencyTable;

use self::Version::{IgnoresKey, SetsOption, StoresKey};
use super::{SECOND, app, from, layer, layer_with, send};
use crate::support::run;

#[derive(Clone, Copy, PartialEq)]
enum Version {
    IgnoresKey,
    StoresKey,
    /// The handler stores the key in its database, and the layer has `idempotent_handler` set.
    SetsOption,
}

/// What the database has recorded about the test's one payment.
#[derive(Default)]
struct Database {
    has_key: AtomicBool,
    charges: AtomicU32,
}

/// Returns one version of the service. Its handler commits the charge, and then fails with status
/// 503.
fn process(version: Version, table: IdempotencyTable, database: Arc<Database>) -> Router {
    let handler = async move || {
        let is_duplicate = version != IgnoresKey && database.has_key.swap(true, SeqCst);
        if !is_duplicate {
            database.charges.fetch_add(1, SeqCst);
        }
        StatusCode::SERVICE_UNAVAILABLE
    };

    let layer = layer_with(table);
    let layer = if version == SetsOption { layer.idempotent_handler() } else { layer };
    Router::new().route("/200", any(handler)).layer(layer)
}

/// Sends one payment to the first version and its retry to the second, and returns how often it was
/// charged.
async fn charges(attempts: [Version; 2]) -> u32 {
    let table = IdempotencyTable::new(1 << 20, 1 << 20);
    let database = Arc::new(Database::default());

    for version in attempts {
        send(&process(version, table.clone(), database.clone()), from("ada", "k")).await;
    }
    database.charges.load(SeqCst)
}

/// Returns the highest number of charges that a retried payment can cause during a rollout. Each
/// stage lists the versions that run side by side. A retry arrives in the same stage as the first
/// attempt, or in the next one.
async fn most_charges(stages: &[&[Version]]) -> u32 {
    let mut most = 0;

    for (index, &stage) in stages.iter().enumerate() {
        let next_stage = stages.get(index + 1).copied().unwrap_or_default();
        for &first in stage {
            for &retry in stage.iter().chain(next_stage) {
                most = most.max(charges([first, retry]).await);
            }
        }
    }
    most
}

#[tokio::test(start_paused = true)]
async fn enabling_the_idempotent_handler_option_needs_two_deploys_to_avoid_double_charges() {
    assert_eq!(most_charges(&[&[IgnoresKey, StoresKey], &[StoresKey, SetsOption]]).await, 1);
    assert_eq!(most_charges(&[&[IgnoresKey, SetsOption]]).await, 2);
}

#[tokio::test(start_paused = true)]
async fn rolling_back_the_idempotent_handler_option_needs_a_pause_to_avoid_double_charges() {
    let remove_option = &[SetsOption, StoresKey];
    let wait = &[StoresKey];
    let restore_handler = &[StoresKey, IgnoresKey];

    assert_eq!(most_charges(&[remove_option, wait, restore_handler]).await, 1);
    assert_eq!(most_charges(&[remove_option, restore_handler]).await, 2);
}

#[test]
fn an_abandoned_request_finishes_only_if_the_shutdown_waits_for_running_handlers() {
    for (waits, retry) in [(true, "200 run 1"), (false, "409 unknown")] {
        let layer = layer();
        let app = app(layer.clone());

        // This block has its own runtime, and dropping that runtime simulates the shutdown. The
        // idempotency table outlives the runtime, as a shared store would.
        run(async {
            timeout(SECOND / 2, send(&app, from("ada", "k"))).await.unwrap_err();

            let drain = async {
                while layer.stats().running > 0 {
                    sleep(SECOND / 100).await;
                }
            };
            if waits {
                timeout(10 * SECOND, drain).await.unwrap();
            }
        });

        assert_eq!(run(send(&app, from("ada", "k"))), retry);
    }
}
