//! Each parameter that Mastodon documents for our routes is honored, rejected, or named in the
//! README as ignored.
//!
//! The OAuth parameters that we honor are tested in `guide` and `login`.

use serde_json::{Value, json};
use testing::{answer, ok};

use crate::support::{EMPTY, IMAGE, Site, User, id, ids};

/// Pairs of a request and a list of parameters, each of which must change the response.
const HONORED: [(&str, &str); 14] = [
    ("GET timelines/public", "remote=1 only_media=1"),
    ("GET timelines/tag/cats", "remote=1 only_media=1"),
    ("GET timelines/list/1", "limit=1 max_id={post} since_id={post} min_id={post}"),
    (
        "GET accounts/{bob}/statuses",
        "only_media=1 exclude_replies=1 exclude_reblogs=1 pinned=1 tagged=cats",
    ),
    ("GET notifications", "types[]=follow exclude_types[]=follow account_id={bob}"),
    ("GET accounts/relationships", "id[]={bob}"),
    ("GET accounts/lookup?acct=ada", "acct=bob"),
    ("GET accounts/search?q=b", "q=a limit=1 offset=1 following=1"),
    ("GET /api/v2/search?q=b", "q=%23cats limit=1 offset=1 following=1 type=hashtags"),
    ("GET directory", "limit=1 offset=1 order=new"),
    ("PUT media/{upload}", "description=new"),
    ("POST accounts/{bob}/follow?reblogs=1", "reblogs=0"),
    (
        "POST statuses?status=x",
        "status=y media_ids[]={upload} in_reply_to_id={post} \
         sensitive=1 spoiler_text=y language=de",
    ),
    (
        "POST apps?client_name=x&redirect_uris=a:b",
        "client_name=y redirect_uris=c:d scopes=write website=http://a",
    ),
];

/// Pairs of a request and a list of parameters. Adding any one of the parameters to the request
/// must cause a 422 error that names the parameter.
const REJECTED: [(&str, &str); 4] = [
    (
        "POST statuses?status=x",
        "visibility=private poll[options][]=a poll[expires_in]=300 \
         poll[multiple]=1 poll[hide_totals]=1 \
         scheduled_at=2099-01-01 quoted_status_id={post}",
    ),
    ("POST statuses/{post}/reblog", "visibility=unlisted"),
    ("POST accounts/{bob}/follow", "notify=1 languages[]=de"),
    ("GET timelines/tag/cats", "any[]=dogs all[]=dogs none[]=dogs"),
];

/// Pairs of a route and a list of parameters that the README must name as ignored.
const IGNORED: [(&str, &str); 11] = [
    ("/oauth/authorize", "force_login lang"),
    ("/oauth/revoke", "client_id client_secret"),
    ("statuses", "quote_approval_policy"),
    ("statuses/ID", "delete_media"),
    ("media", "thumbnail focus"),
    ("timelines/public", "local"),
    ("directory", "local"),
    ("notifications", "include_filtered supported_types"),
    ("accounts/relationships", "with_suspended"),
    ("accounts/search", "resolve"),
    ("/api/v2/search", "resolve account_id exclude_unreviewed max_id min_id"),
];

#[tokio::test]
async fn supported_api_parameters_change_the_response_and_rejected_ones_get_422() {
    // Use a long ranking timeout. After a timeout, the feed falls back to chronological order, so
    // two identical requests could get different responses.
    let mut site = Site::start(&[EMPTY, &["--ranking-timeout", "25s"]].concat()).await;
    // Use only one node, because responses contain URLs that differ between nodes.
    site.nodes.truncate(1);
    let ada = site.user("ada").await;
    let bob = site.user("bob").await;
    let ben = site.user("ben").await;
    for (follower, author) in [(&ada, &bob), (&bob, &ada), (&ben, &ada)] {
        follower.follow(author).await;
    }

    let first = ada.post("first").await;
    let post = bob.post("#cats").await;
    let reply = bob.reply(first).await;
    let sequel = bob.reply(post).await;
    let boost = id(&bob.react(first, "reblog").await);
    let image = id(&bob.post_file(IMAGE).await);

    for (filter, expected) in [
        ("only_media=1", vec![image]),
        ("tagged=Cats", vec![post]),
        ("exclude_replies=1", vec![image, boost, sequel, post]),
        ("exclude_reblogs=1", vec![image, sequel, reply, post]),
    ] {
        let path = format!("accounts/{}/statuses?{filter}", bob.id);
        assert_eq!(ids(&ada.get(&path).await), expected, "{filter}");
    }
    let path = format!("notifications?exclude_types[]=follow&account_id={}", bob.id);
    assert_eq!(ids(&ada.get(&path).await), [boost, reply]);

    let upload = id(&ok(ada.upload(IMAGE)).await);
    let send = async |line: &str, parameter: &str| {
        let line = format!("{line}{}{parameter}", if line.contains('?') { '&' } else { '?' })
            .replace("{post}", &post.to_string())
            .replace("{bob}", &bob.id.to_string())
            .replace("{upload}", &upload.to_string());
        let (method, path) = line.split_once(' ').unwrap();
        answer(ada.request(method, path)).await
    };

    for (line, parameters) in HONORED {
        // First check that an unknown parameter changes nothing. If responses always differed,
        // every parameter would seem to be honored.
        let usual = comparable(send(line, "").await.1);
        assert_eq!(comparable(send(line, "unknown=1").await.1), usual, "{line}");

        for parameter in parameters.split(' ') {
            let (status, changed) = send(line, parameter).await;
            assert_eq!(status, 200, "`{line}` with {parameter}: {changed}");
            assert_ne!(comparable(changed), usual, "`{line}` ignores {parameter}");
        }
    }

    for (line, parameters) in REJECTED {
        for parameter in parameters.split(' ') {
            let name = parameter.split(['=', '[']).next().unwrap();
            let (status, error) = send(line, parameter).await;
            assert!(
                status == 422 && error.to_string().contains(name),
                "`{line}` with {parameter}: {error}"
            );
        }
    }
}

/// Reduces a response to what can be compared. A list becomes its ids, and a single object loses
/// the fields that differ in each response.
fn comparable(mut answer: Value) -> Value {
    if answer.is_array() {
        return ids(&answer).into();
    }

    for field in ["id", "uri", "url", "created_at", "account", "client_id", "client_secret"] {
        answer[field] = Value::Null;
    }
    answer
}

#[test]
fn the_readme_names_each_ignored_parameter() {
    let readme = include_str!("../../README.md");
    let (_, table) = readme.split_once("| Route | Ignored |").unwrap();
    let rows: Vec<_> = table.lines().skip(1).take_while(|line| line.starts_with('|')).collect();

    for (route, parameters) in IGNORED {
        for parameter in parameters.split(' ') {
            let has_both = |row: &&str| {
                [route, parameter].iter().all(|name| row.contains(&format!("`{name}`")))
            };
            assert!(rows.iter().any(has_both), "{route}: {parameter}");
        }
    }
}

#[tokio::test]
async fn paginated_endpoints_list_the_newest_item_first_and_honor_cursors() {
    let site = Site::start(EMPTY).await;
    let ada = site.user("ada").await;
    let mut fans = Vec::new();
    let mut posts = Vec::new();
    for name in ["b", "c", "d", "e"] {
        fans.push(site.user(name).await);
        posts.push(ada.post("#cats").await);
    }

    // Follow and like in a shuffled order, so that sorting by user or post id would give the wrong
    // result.
    for index in [2, 0, 3, 1] {
        fans[index].follow(&ada).await;
        ada.follow(&fans[index]).await;
        fans[index].react(posts[0], "favourite").await;
        ada.react(posts[index], "favourite").await;
    }
    let users = [1, 3, 0, 2].map(|index| fans[index].id);
    let liked = [1, 3, 0, 2].map(|index| posts[index]);
    let newest_first = [3, 2, 1, 0].map(|index| posts[index]);

    for (path, expected) in [
        ("timelines/home?".to_owned(), newest_first),
        ("timelines/public?".to_owned(), newest_first),
        ("timelines/tag/cats?".to_owned(), newest_first),
        (format!("accounts/{}/statuses?", ada.id), newest_first),
        ("favourites?".to_owned(), liked),
        (format!("accounts/{}/followers?", ada.id), users),
        (format!("accounts/{}/following?", ada.id), users),
        ("notifications?types[]=follow".to_owned(), users),
    ] {
        check_list(&ada, &path, expected).await;
    }

    ada.react(posts[0], "unfavourite").await;
    check_list(&ada, &format!("statuses/{}/favourited_by?", posts[0]), users).await;
    for index in [2, 0, 3, 1] {
        fans[index].react(posts[0], "reblog").await;
    }
    check_list(&ada, &format!("statuses/{}/reblogged_by?", posts[0]), users).await;
}

async fn check_list(reader: &User, path: &str, expected: [i64; 4]) {
    // Fetches a page, and returns its items and the cursor of its oldest item.
    let page = async |query: &str| {
        let response = reader.request("GET", &format!("{path}&{query}")).send().await.unwrap();
        let link = response.headers()["link"].to_str().unwrap().to_owned();
        let cursor = link.split("max_id=").nth(1).unwrap().split(['&', '>']).next().unwrap();

        let items: Vec<Value> = response.json().await.unwrap();
        let item = |item: &Value| {
            id(if item["type"] == json!("follow") { &item["account"] } else { item })
        };
        (items.iter().map(item).collect::<Vec<_>>(), cursor.to_owned())
    };

    let (all, oldest) = page("").await;
    assert_eq!(all, expected, "{path}");
    let (first, cursor) = page("limit=1").await;
    assert_eq!(first, expected[..1], "{path}");

    assert_eq!(page(&format!("limit=2&max_id={cursor}")).await.0, expected[1..3], "{path}");
    assert_eq!(page(&format!("limit=2&min_id={oldest}")).await.0, expected[1..3], "{path}");
    assert_eq!(page(&format!("limit=2&since_id={oldest}")).await.0, expected[..2], "{path}");
}
