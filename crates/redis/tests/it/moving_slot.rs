//! Budgets whose cluster slot is being moved, which makes Redis refuse every key that is missing.

use std::time::Duration;

use voussoir_redis::{Redis, SharedLimiter, WhenDown};

use crate::deployment::{cluster, cluster_url};
use crate::server::Server;
use crate::{options, patient, sha1_digits, try_connect};

/// The move of one customer's slot to the other node.
struct Move<'a> {
    slot: u16,
    from: &'a Server,
    to: &'a Server,
}

impl<'a> Move<'a> {
    fn begin(nodes: &'a [Server], customer: &str) -> Self {
        let slot: u16 = nodes[0].query(&format!("CLUSTER KEYSLOT {}", sha1_digits(customer)));
        let [from, to] = [slot / 8_192, 1 - slot / 8_192].map(|index| &nodes[usize::from(index)]);

        to.run(&format!("CLUSTER SETSLOT {slot} IMPORTING {}", id(from)));
        from.run(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", id(to)));
        Self { slot, from, to }
    }

    fn move_keys(&self, suffix: &str) {
        let keys: Vec<String> = self.from.query(&format!("CLUSTER GETKEYSINSLOT {} 9", self.slot));
        for key in keys.iter().filter(|key| key.ends_with(suffix)) {
            let target = ("127.0.0.1", self.to.port(), key, 0, 30_000);
            redis::cmd("MIGRATE").arg(target).exec(&mut self.from.connection()).unwrap();
        }
    }

    fn finish(self) {
        self.move_keys("");
        for node in [self.to, self.from] {
            node.run(&format!("CLUSTER SETSLOT {} NODE {}", self.slot, id(self.to)));
        }
    }
}

fn id(node: &Server) -> String {
    node.query("CLUSTER MYID")
}

/// Returns a new limiter, which has cached no denials, and whose fallback allows everything.
fn limiter(redis: &Redis, limits: &str) -> SharedLimiter {
    options(limits).when_down(WhenDown::Allow).build(redis).unwrap()
}

#[tokio::test]
async fn a_settlement_counts_while_its_slot_moves() {
    let Some(nodes) = cluster(2, 0, Vec::new) else { return };
    let redis = patient(try_connect(&cluster_url(&nodes)).await.unwrap());
    let month = crate::month_far_from_its_end(100_000).to_string();

    // The last two refunds empty their log.
    for (customer, read, beside, cost) in [
        ("ada", &*month, "", 90_000),
        ("bob", &*month, ",log 1000000/h", 0),
        ("eve", "fixed 100000/10000d", ",log 1000000/h", 0),
    ] {
        let budget = limiter(&redis, &format!("{read}{beside}"));
        let running = budget.reserve(customer, 4_000).await.unwrap();

        let moving = Move::begin(&nodes, customer);
        running.settle(cost).await.unwrap();
        moving.finish();

        assert_eq!(budget.flush_within(Duration::from_mins(1)).await, 0);
        let left = limiter(&redis, read).peek_n(customer, 0).await.remaining();
        assert_eq!(left, 100_000 - cost, "{customer}");
    }
}

#[tokio::test]
async fn a_spent_limit_denies_while_its_slot_moves() {
    let Some(nodes) = cluster(2, 0, Vec::new) else { return };
    let redis = patient(try_connect(&cluster_url(&nodes)).await.unwrap());
    let month = crate::month_far_from_its_end(10).to_string();

    for (customer, limit, has_short_wait) in [("ada", &*month, true), ("bob", "10/h", false)] {
        assert!(limiter(&redis, limit).check_n(customer, 10).await.is_allowed());

        // The count moves, and a month's ledger stays behind.
        let moving = Move::begin(&nodes, customer);
        moving.move_keys(":0");
        assert!(!limiter(&redis, limit).check(customer).await.is_allowed(), "{limit}");

        // A reservation asks for as long as the timeout before it gives up on the holds.
        let hasty = redis.clone().with_timeout(Duration::from_secs(1));
        let denied = limiter(&hasty, limit).reserve(customer, 1).await.unwrap_err();
        assert_eq!(denied.retry_after() == Some(Duration::from_secs(1)), has_short_wait, "{limit}");
        moving.finish();
    }
}
