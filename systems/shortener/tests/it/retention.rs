//! The bounds on what anonymous clients can store.

use common::db::{Db, sql};
use testing::{Data, Program, status, until};

use crate::{api, clicks, client, code, database, example, open, shorten, start};

async fn count(db: &Db, query: &'static str) -> i64 {
    db.one(sql!(query)).await.unwrap()
}

#[tokio::test]
async fn a_flood_of_clicks_is_fully_counted_but_stored_details_are_limited_per_client() {
    let data = Data::new();
    let options = ["--api-key", "secret", "--trust", "127.0.0.1"];
    let node = start(&data, &options);
    let code = code(&node, example("")).await;

    let http = client();
    let visit = |address, path: &str, field: &str| {
        let request = http.get(node.url(&format!("/{path}?{field}"))).header("user-agent", field);
        status(request.header("referer", field).header("x-forwarded-for", address))
    };

    let large = "x".repeat(1_000);
    for _ in 0..150 {
        for path in [&code, "unknown", "no/code", ""] {
            visit("10.0.0.1", path, &large).await;
        }
    }
    visit("10.0.0.2", &code, "neighbor").await;
    node.stop();

    let db = database(&data).await;
    let bytes = count(&db, "select sum(length(url || agent || referrer)) from clicks").await;
    // Only about 256 KiB of URLs, user agents, and referrers are stored for the flooding client.
    assert!((200_000..300_000).contains(&bytes), "{bytes}");
    assert_eq!(count(&db, "select count(*) from clicks where agent = 'neighbor'").await, 1);

    let node = start(&data, &options);
    assert_eq!(clicks(&node, &code).await, 151);
    let (_, overview) = api(&node, "GET", "visits", ().into()).await;
    assert_eq!(overview["visits"]["orphanVisits"]["total"], 450);
}

#[tokio::test]
async fn old_click_details_are_deleted_and_old_counts_are_rolled_up() {
    let data = Data::new();
    let node = start(&data, &[]);
    let code = code(&node, example("")).await;
    node.stop();

    // Insert 7,500 orphan visits (visits that matched no link) at the times 1 to 7,500, followed by
    // 2,500 clicks on the link. Also insert 2,500 old rows into `click_counts`, with 2 clicks each,
    // for a total of 5,000.
    let db = database(&data).await;
    for insert in [
        "insert into clicks(id, link, at, agent, network, referrer)
         select n, case when n <= 7500 then '!regular_404' else urls.id end, n, '', '', ''
         from numbers, urls",
        "insert into click_counts select urls.id, n, n % 3, 0, 2 from numbers, urls where n > 7500",
    ] {
        let mut query = sql!(
            "with recursive numbers(n) as
                  (select 1 union all select n + 1 from numbers where n < 10000)"
        );
        query.push(sql!(insert));
        db.execute(query).await.unwrap();
    }

    // In the first run, only the limit of 5,000 orphan visits applies, so the oldest 2,500 rows are
    // deleted. In the second, `--keep-clicks 100` leaves the newest 100 of the original 10,000
    // rows.
    for (keep, oldest) in [("1000000", 2_501), ("100", 9_901)] {
        let node = start(&data, &["--keep-clicks", keep]);
        until("the old rows are gone", async || {
            count(&db, "select min(at) from clicks").await == oldest
                && count(&db, "select count(*) from click_counts").await == 1
        })
        .await;
        assert_eq!(clicks(&node, &code).await, 5_000);
        assert_eq!(count(&db, "select count(*) from clicks").await, 10_001 - oldest);
    }
}

#[tokio::test]
async fn the_cap_on_anonymous_links_survives_a_restart_and_exempts_requests_with_the_api_key() {
    let data = Data::new();
    let options = ["--api-key", "secret", "--max-public-links", "2"];
    let create = async |node: &Program| shorten(node, example("")).await.status().as_u16();

    let node = start(&data, &options);
    assert_eq!([create(&node).await, create(&node).await, create(&node).await], [201, 201, 507]);
    node.stop();

    let node = start(&data, &options);
    assert_eq!(create(&node).await, 507);
    let of_team = client().post(node.url("/shorten")).header("x-api-key", "secret");
    assert_eq!(status(of_team.json(&example(""))).await, 201);
}

#[tokio::test]
async fn expired_anonymous_links_are_deleted_to_make_room_for_new_links() {
    let data = Data::new();
    let options = ["--max-public-links", "2"];
    let node = start(&data, &options);
    let expired = code(&node, example("expired")).await;
    let lasting = code(&node, example("lasting")).await;
    node.stop();

    let expire = sql!("update urls set expires_at = 1 where name = :name", name = expired.as_str());
    database(&data).await.execute(expire).await.unwrap();

    let node = start(&data, &options);
    until("there is room", async || shorten(&node, example("")).await.status() == 201).await;
    assert_eq!([open(&node, &expired).await.0, open(&node, &lasting).await.0], [404, 302]);
}
