//! Deploys, in which processes end, and retries reach other versions of the service.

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
    /// It stores the key, and also sets `idempotent_handler`.
    SetsOption,
}

/// What the database knows about the only payment.
#[derive(Default)]
struct Database {
    has_key: AtomicBool,
    charges: AtomicU32,
}

/// Returns a process whose handler fails after its commit.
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

/// Sends the attempts of one payment to these versions, and returns how often it was charged.
async fn charges(attempts: [Version; 2]) -> u32 {
    let table = IdempotencyTable::new(1 << 20, 1 << 20);
    let database = Arc::new(Database::default());

    for version in attempts {
        send(&process(version, table.clone(), database.clone()), from("ada", "k")).await;
    }
    database.charges.load(SeqCst)
}

/// Returns the most charges for a payment whose client retries during a rollout. Each stage lists
/// the versions that run side by side, and a retry comes in the same stage or in the next one.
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
async fn adopting_idempotent_handler_charges_once_only_with_two_deploys() {
    assert_eq!(most_charges(&[&[IgnoresKey, StoresKey], &[StoresKey, SetsOption]]).await, 1);
    assert_eq!(most_charges(&[&[IgnoresKey, SetsOption]]).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_charges_once_only_if_it_waits_for_as_long_as_clients_retry() {
    let remove_option = &[SetsOption, StoresKey];
    let wait = &[StoresKey];
    let restore_handler = &[StoresKey, IgnoresKey];

    assert_eq!(most_charges(&[remove_option, wait, restore_handler]).await, 1);
    assert_eq!(most_charges(&[remove_option, restore_handler]).await, 2);
}

#[test]
fn a_request_without_a_client_survives_a_shutdown_only_if_that_waits_until_none_is_running() {
    for (waits, retry) in [(true, "200 run 1"), (false, "409 unknown")] {
        let layer = layer();
        let app = app(layer.clone());

        // The runtime ends with this block, while the table lives on as a shared store would.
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
