//! Tests that each customer's budget equals their bill, whatever Redis does.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use reqwest::StatusCode;
use sqlx::Executor;
use testing::{Data, until};
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::task::JoinSet;
use tokio::time::sleep;
use voussoir::ratelimit::CalendarMonth;

use crate::CHAPTER;
use crate::provider::prompt;
use crate::service::{Api, BUDGET, Node, Service, connect, create_tables, replay, stored, today};

const MONTH: CalendarMonth = CalendarMonth::new(BUDGET);

/// Returns a service, and the URL of its database. Waits if a month could end during the test.
async fn start() -> Option<(Service, String)> {
    let database = create_tables(&Data::new()).await?;
    let second_of_day = UNIX_EPOCH.elapsed().unwrap().as_secs() % 86_400;
    if second_of_day > 86_400 - 60 {
        sleep(Duration::from_secs(86_400 - second_of_day)).await;
    }
    Some((Service::start().await?, database))
}

/// Calls that the provider has billed, and that it answers when you `finish` them.
struct Running {
    gate: OwnedRwLockWriteGuard<()>,
    calls: JoinSet<StatusCode>,
}

impl Running {
    /// Starts ten calls of `ada`, which cost far less than their estimates of about 1,000 tokens.
    async fn start(service: &Service, node: &Node) -> Self {
        // A process refuses calls until it has noticed that Redis is back.
        let is_served = async || node.api.status("bob", prompt("bob", 0)).await == 200;
        until("the process serves calls", is_served).await;

        let provider = &service.providers[0];
        let gate = provider.gate.clone().write_owned().await;
        let goal = provider.requests.load(Relaxed) + 10;

        let call = |api: Api| async move { api.status("ada", prompt("ada", 7)).await };
        let calls = (0..10).map(|_| call(node.api.clone())).collect();
        until("the calls are running", async || provider.requests.load(Relaxed) >= goal).await;
        Self { gate, calls }
    }

    async fn finish(self) {
        drop(self.gate);
        assert_eq!(self.calls.join_all().await, [200; 10]);
    }
}

async fn assert_refused(node: &Node) {
    let statuses = join_all((0..10).map(|_| node.api.status("ada", prompt("ada", 7)))).await;
    assert_eq!(statuses, [503; 10]);
}

async fn until_budget_equals_bill(service: &Service) {
    let is_equal = async || service.used("ada", MONTH).await == service.billed()["ada"];
    until("the budget equals the bill", is_equal).await;
}

#[tokio::test]
async fn the_budget_equals_the_bill_after_a_stall_and_a_restart() {
    let Some((mut service, database)) = start().await else { return };
    let node = service.start_node(&database).await;

    let running = Running::start(&service, &node).await;
    service.redis.signal("-STOP");
    tokio::join!(running.finish(), assert_refused(&node));
    service.redis.signal("-CONT");
    until_budget_equals_bill(&service).await;

    let running = Running::start(&service, &node).await;
    service.redis.kill();
    tokio::join!(running.finish(), assert_refused(&node));
    service.restart_redis().await;
    until_budget_equals_bill(&service).await;

    // The budget must not merely have passed the right value.
    node.stop();
    assert_eq!(service.used("ada", MONTH).await, 140);
    assert_eq!(stored(&database).await, service.billed());
}

#[tokio::test]
async fn a_process_that_stops_waits_for_its_settlements() {
    let Some((mut service, database)) = start().await else { return };
    let node = service.start_node(&database).await;

    let running = Running::start(&service, &node).await;
    service.redis.kill();
    running.finish().await;
    node.process.signal("-TERM");
    service.restart_redis().await;

    node.wait();
    assert_eq!(service.used("ada", MONTH).await, 70);
}

#[tokio::test]
async fn budgets_are_restored_after_redis_has_lost_its_data() {
    let Some((mut service, database)) = start().await else { return };
    let nodes = [service.start_node(&database).await, service.start_node(&database).await];
    assert_eq!(nodes[0].api.status("ada", prompt("ada", 400_000)).await, 200);
    assert_eq!(nodes[1].api.status("eve", prompt("eve", 1_200_000)).await, 200);
    until("the bill is stored", async || stored(&database).await == service.billed()).await;

    service.lose_redis_data().await;
    until_budget_equals_bill(&service).await;
    until("eve is denied", async || service.budget_left("eve").await == 0).await;

    for node in nodes {
        Running::start(&service, &node).await.finish().await;
        assert_eq!(node.api.status("eve", prompt("eve", 1)).await, 429);
        node.stop();
    }
    assert_eq!(service.used("ada", MONTH).await, 400_140);
}

#[tokio::test]
async fn the_restore_goes_on_after_an_error() {
    let Some((service, database)) = start().await else { return };
    let insert = "SET TIME ZONE 'UTC';
                  INSERT INTO usage SELECT number, current_date, number
                  FROM generate_series(1, 100) number";
    connect(&database).await.execute(insert).await.unwrap();

    // Another program has overwritten the counts of all but the last ten customers.
    service.run_script(
        "for n = 1, 90 do \
         redis.call('SADD', 'limit:{' .. redis.sha1hex(n) .. '}:budget:custom', 0) end",
    );

    let node = service.start_node(&database).await;
    assert!(node.log().contains("WRONGTYPE"));
    for number in 91..=100 {
        assert_eq!(service.used(&number.to_string(), MONTH).await, number);
    }
}

#[tokio::test]
async fn a_top_up_adds_only_its_own_tokens() {
    let Some((service, database)) = start().await else { return };
    service.set_terms("{}");
    let node = service.start_node(&database).await;
    let call = || node.api.status("ada", prompt("ada", 100_000));
    assert_eq!(node.api.status("ada", prompt("ada", BUDGET.into())).await, 200);
    assert_eq!(call().await, 429);

    service.set_terms(r#"{"ada": {"budget": "fixed 1200000/month"}}"#);
    until("the top-up has arrived", async || call().await == 200).await;
    assert_eq!([call().await, call().await], [200, 429]);
}

#[tokio::test]
async fn a_mistake_in_the_terms_keeps_the_old_ones() {
    let Some((service, database)) = start().await else { return };
    service.set_terms(r#"{"ada": {"budget": "fixed 0/month"}}"#);
    let node = service.start_node(&database).await;

    service.set_terms(r#"{"ada": {"bugdet": "fixed 0/month"}}"#);
    until("the mistake is logged", async || node.log().contains("unknown field `bugdet`")).await;
    assert_eq!(node.api.status("ada", prompt("ada", 7)).await, 429);
}

#[tokio::test]
async fn a_capped_member_does_not_drain_the_customer() {
    let Some((service, database)) = start().await else { return };
    let (_, terms) = CHAPTER.split_once("```json\n").unwrap();
    service.set_terms(terms.split_once("```").unwrap().0);
    let node = service.start_node(&database).await;
    let call = async |member| {
        let request = node.api.request("acme", prompt("acme", 50_000));
        request.header("member", member).send().await.unwrap().status()
    };

    assert_eq!(call("ada").await, 200);
    assert_eq!(join_all((0..20).map(|_| call("ada"))).await, [429; 20]);
    assert_eq!(call("bob").await, 200);

    node.stop();
    let month = CalendarMonth::new(2_000_000).starting_on(15);
    assert_eq!(service.used("acme", month).await, 100_000);
}

#[tokio::test]
async fn only_the_days_since_the_billing_day_are_restored() {
    let Some((service, database)) = start().await else { return };
    let mut connection = connect(&database).await;
    let insert = "SET TIME ZONE 'UTC';
                  INSERT INTO usage SELECT 'ada', current_date - age, 10 ^ age
                  FROM generate_series(0, 4) age";
    connection.execute(insert).await.unwrap();
    let select = sqlx::query_scalar("SELECT extract(day FROM current_date - 2)::INT");
    let day: i32 = select.fetch_one(&mut connection).await.unwrap();

    service.set_terms(&format!(r#"{{"ada": {{"budget": "fixed 9999/month day {day}"}}}}"#));
    let _node = service.start_node(&database).await;
    let month = CalendarMonth::new(9_999).starting_on(day.try_into().unwrap());
    assert_eq!(service.used("ada", month).await, 111);
}

/// The data is that of the first release's program, which counted under the limiter's plan, had no
/// index, and printed such lines.
#[tokio::test]
async fn a_month_that_began_under_a_plan_continues() {
    let Some((service, database)) = start().await else { return };
    connect(&database).await.execute("DROP INDEX usage_by_day").await.unwrap();
    assert!(service.budget_limiter().await.check_n("ada", 600_000).await.is_allowed());
    let line = format!(r#"{{"customer":"ada","day":{},"id":-7,"tokens":600000}}"#, today());
    assert_eq!(replay(&database, &line), "");

    let node = service.start_node(&database).await;
    assert_eq!(node.api.status("ada", prompt("ada", 400_000)).await, 200);
    assert_eq!(node.api.status("ada", prompt("ada", 7)).await, 429);
}
