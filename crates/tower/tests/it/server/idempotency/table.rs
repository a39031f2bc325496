//! Checks that a full `IdempotencyTable` reports exactly how long a request with a new idempotency
//! key has to wait, and what happens to the key of a dropped claim.

use std::time::Duration;

use proptest::prelude::*;
use voussoir_core::ManualClock;
use voussoir_tower::{Claim, ClaimRequest, IdempotencyStore, IdempotencyTable};

use super::SECOND;
use crate::support::now;

const MAX_RECORD: usize = 2000;

fn claim(table: &IdempotencyTable, client: u8, key: usize) -> Claim {
    now(table.claim(ClaimRequest::new(&client.to_string(), &key.to_string(), MAX_RECORD)))
}

fn wait_of(claim: &Claim) -> Option<Duration> {
    match claim {
        Claim::ShareFull(wait) | Claim::Full(wait) => Some(wait.expect("a key fits eventually")),
        _ => None,
    }
}

proptest! {
    #[test]
    fn a_full_table_accepts_a_new_key_exactly_after_the_reported_wait(
        capacity in 2600..20_000_u64,
        per_client in 2600..10_000_u64,
        retention in 10..1000_u32,
        requests in prop::collection::vec((0..3_u8, 0..MAX_RECORD, 0..20_u32), 1..60),
    ) {
        let clock = ManualClock::new();
        let table =
            IdempotencyTable::new(capacity, per_client).retention(retention * SECOND).clock(&clock);

        for (key, (client, size, pause)) in requests.into_iter().enumerate() {
            clock.advance(pause * SECOND);
            let mut answer = claim(&table, client, key);
            if let Some(wait) = wait_of(&answer) {
                clock.advance(wait.checked_sub(Duration::from_nanos(1)).unwrap());
                prop_assert!(wait_of(&claim(&table, client, key)).is_some());

                clock.advance(Duration::from_nanos(1));
                answer = claim(&table, client, key);
            }

            let Claim::Granted(keep) = answer else { panic!("key {key} does not fit") };
            prop_assert!(table.used_bytes() <= capacity);
            now(keep(Some(vec![0; size])));
        }

        clock.advance(retention * SECOND);
        prop_assert_eq!(table.used_bytes(), 0);
    }
}

#[test]
fn a_dropped_grant_abandons_its_key_until_it_expires() {
    let clock = ManualClock::new();
    let table = IdempotencyTable::new(1 << 20, 1 << 20).retention(SECOND).clock(&clock);

    // A claim that is canceled before its grant must leave the key free.
    drop(table.claim(ClaimRequest::new("0", "0", MAX_RECORD)));
    assert!(matches!(claim(&table, 0, 0), Claim::Granted(_)));
    assert!(matches!(claim(&table, 0, 0), Claim::Abandoned));

    clock.advance(SECOND);
    assert_eq!(table.used_bytes(), 0);
}

#[test]
fn a_table_too_small_for_the_largest_response_rejects_keys_and_gives_no_retry_time() {
    let small_share = IdempotencyTable::new(1 << 20, 1000);
    assert!(matches!(claim(&small_share, 0, 0), Claim::ShareFull(None)));

    let small_table = IdempotencyTable::new(1000, 1 << 20);
    assert!(matches!(claim(&small_table, 0, 0), Claim::Full(None)));
}
