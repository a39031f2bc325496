//! Other people, other sites, and invalid input change nothing.

use serde_json::{Value, json};
use testing::{answer, ok};

use crate::site::{EMPTY, HTTP, PICTURE, Site, id};

#[tokio::test]
async fn nobody_acts_as_another_person() {
    let site = Site::start(EMPTY).await;
    let (ada, bob) = (site.person("ada").await, site.person("bob").await);
    let (post, upload) = (ada.post("mine").await, id(&ok(ada.upload(PICTURE)).await));
    let boost = id(&ada.react(post, "reblog").await);
    let (draft, url) = (json!({ "status": "forged" }), site.nodes[0].url("/api/v1/statuses"));
    let with_cookie = || HTTP.post(&url).header("cookie", format!("feed_session={}", ada.token));
    for (request, expected) in [
        (bob.request("DELETE", &format!("statuses/{post}")), 403),
        (bob.request("DELETE", &format!("statuses/{boost}")), 403),
        (bob.request("POST", &format!("statuses/{boost}/unreblog")), 200),
        (bob.draft(&draft).header("act-for", "ada"), 403),
        (bob.request("GET", "notifications").header("act-for", "ada"), 403),
        (bob.draft(&json!({ "media_ids": [upload] })), 422),
        (bob.request("GET", &format!("media/{upload}")), 404),
        (bob.request("PUT", &format!("media/{upload}?description=x")), 404),
        (bob.request("PATCH", "/settings").json(&json!({ "pull_from": 0 })), 403),
        (bob.request("GET", &format!("/reach/{post}")), 403),
        (HTTP.post(&url).json(&draft), 401),
        (HTTP.post(&url).json(&draft).bearer_auth("write.guessed"), 401),
        (with_cookie().body("status=x").header("origin", "https://evil.example"), 403),
    ] {
        let name = format!("{request:?}");
        assert_eq!(answer(request).await.0, expected, "{name}");
    }
    assert_eq!(site.sql("select id from posts order by id").await, [post, boost]);
    ok(with_cookie().body("status=x")).await;
    assert_eq!(ok(ada.draft(&draft).header("act-for", "bob")).await["account"]["acct"], "bob");
}

#[tokio::test]
async fn an_unsupported_visibility_never_becomes_a_public_post() {
    let site = Site::start(EMPTY).await;
    let ada = site.person("ada").await;
    let post = ada.post("public").await;
    for path in ["statuses".to_owned(), format!("statuses/{post}/reblog")] {
        for (query, body) in [
            ("", "status=x&visibility=private"),
            ("", "status=x&visibility=unlisted"),
            ("", "status=x&visibility[]=direct"),
            ("", "status=x&visibility=direct&visibility=public"),
            ("visibility=direct", r#"{"status": "x", "visibility": "public"}"#),
            ("status=x", r#"{"visibility": "direct"}"#),
            ("status=x", r#"{"visibility": false}"#),
        ] {
            let (status, answer) =
                answer(ada.request("POST", &format!("{path}?{query}")).body(body)).await;
            assert!(status == 422 && answer.to_string().contains("visibility"), "{body}: {answer}");
        }
    }
    assert_eq!(site.sql("select id from posts").await, [post]);
}

#[tokio::test]
async fn an_error_names_the_field_or_the_limit() {
    let site = Site::start(EMPTY).await;
    let ada = site.person("ada").await;
    let form = |body: &str| ada.request("POST", "statuses").body(body.to_owned());
    let page = |body: Value| ada.request("GET", "timelines/home").json(&body);
    for (request, expected, hint) in [
        (form("status=+"), 422, "`status`"),
        (form(&format!("status={}", "ä".repeat(501))), 422, "500 characters"),
        (form(&"x".repeat(66_000)), 413, "65536"),
        (form("status=%1b[2J"), 422, "control"),
        (form("status=x&spoiler_text=%00"), 422, "spoiler_text"),
        (form("status=x&scheduled_at=2099-01-01"), 422, "scheduled_at"),
        (form("status=x&poll[options][]=a"), 422, "poll"),
        (form("status=x&sensitive=maybe"), 422, "sensitive"),
        (form("status=x&in_reply_to_id=7"), 404, "post"),
        (form("status=x").header("idempotency-key", "k".repeat(256)), 422, "255"),
        (form(&"media_ids[]=1&".repeat(5)), 422, "at most 4"),
        (page(json!({ "!".repeat(60_000): vec![1; 100] })), 422, "100 bytes"),
        (page(json!({ "a": vec![1; 100], "b": vec![1; 100], "c": 1 })), 422, "200 values"),
        (ada.request("POST", "media").body("no form"), 400, "`file`"),
        (form("{"), 400, "JSON"),
        (ada.request("GET", "timelines/home?max_id=9223372036854775808"), 422, "max_id"),
        (ada.request("GET", "/api/v2/search?q=%00"), 422, "`q`"),
        (ada.request("POST", "accounts/7/follow"), 404, "person"),
        (ada.request("POST", &format!("accounts/{}/follow", ada.id)), 403, "yourself"),
    ] {
        let (status, answer) = answer(request).await;
        assert!(
            status == expected && answer["error"].as_str().unwrap().contains(hint),
            "{hint}: {answer}"
        );
    }
    assert!(site.sql("select id from posts").await.is_empty());
    ada.post(&"ä".repeat(500)).await;
}

#[tokio::test]
async fn text_never_becomes_markup() {
    let site = Site::start(EMPTY).await;
    let draft = json!({ "status": "<script>&\njavascript:x http://a/\"onclick=\"x." });
    let url = "http://a/&quot;onclick=&quot;x";
    let link =
        format!(r#"<a href="{url}" rel="nofollow noopener noreferrer" target="_blank">{url}</a>"#);
    let post = ok(site.person("ada").await.draft(&draft)).await;
    assert_eq!(post["content"], format!("<p>&lt;script&gt;&amp;<br>javascript:x {link}.</p>"));
}

#[tokio::test]
async fn one_author_cannot_fill_the_timelines() {
    let site = Site::start(EMPTY).await;
    let (ada, bot) = (site.person("ada").await, site.person("bot").await);
    let many = format!(
        "with recursive numbers(n) as (select 1 union all select n + 1 from numbers where n < 999)
         insert into posts(id, author, created, content, delivery) select n, {}, {}, '{{}}', 'pushed' from numbers",
        bot.id, common::time::now()
    );
    site.sql(&many).await;
    let (_, last) = (bot.post("pushed").await, bot.post("pulled").await);
    ada.follow(&bot).await;
    assert_eq!(site.sql("select count(*) from timelines").await, [1000]);
    assert_eq!(id(&ada.get("timelines/home").await[0]), last);
}

#[tokio::test]
async fn a_flood_limits_only_its_author() {
    let mut site = Site::start(&["--no-demo", "--limit", "1/day"]).await;
    site.nodes.truncate(1);
    let (ada, bob) = (site.person("ada").await, site.person("bob").await);
    let first = bob.post("first").await;
    let second = bob.draft(&json!({ "status": "second" })).send().await.unwrap();
    assert!(second.status() == 429 && second.headers().contains_key("retry-after"));
    assert_eq!(bob.feed().await, [first]);
    ada.post("not limited").await;
}
