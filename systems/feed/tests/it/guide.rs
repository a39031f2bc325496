//! The steps of Mastodon's [guide for client
//! developers](https://docs.joinmastodon.org/client/intro/), and CORS.

use std::fmt::Write;

use reqwest::RequestBuilder;
use serde_json::{Map, Value, json};
use testing::{Data, Program, answer, ok};
use url::form_urlencoded::Serializer;

use crate::support::{EMPTY, FEED, FORM, IMAGE, Site, User, id, ids};

const OUT_OF_BAND: &str = "urn:ietf:wg:oauth:2.0:oob";

#[derive(Clone, Copy, Debug)]
enum Body {
    Form,
    Json,
    Multipart,
}

impl Body {
    /// Builds a POST request with this kind of body. A field whose name ends with `[]` is sent as
    /// an array.
    fn post(self, sender: &User, path: &str, fields: &[(&str, &str)]) -> RequestBuilder {
        let request = sender.request("POST", path);
        match self {
            Self::Form => request
                .header("content-type", "application/x-www-form-urlencoded")
                .body(Serializer::new(String::new()).extend_pairs(fields).finish()),
            Self::Json => {
                let fields = fields.iter().map(|&(name, value)| match name.strip_suffix("[]") {
                    Some(name) => (name.to_owned(), json!([value])),
                    None => {
                        (name.to_owned(), value.parse::<bool>().map_or(json!(value), Value::from))
                    }
                });
                request.json(&fields.collect::<Map<_, _>>())
            }
            Self::Multipart => {
                let mut body = String::new();
                for (name, value) in fields {
                    let head = format!("Content-Disposition: form-data; name=\"{name}\"");
                    write!(body, "--cut\r\n{head}\r\n\r\n{value}\r\n").unwrap();
                }
                request.header("content-type", FORM).body(body + "--cut--\r\n")
            }
        }
    }
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap()
}

#[tokio::test]
async fn the_steps_of_mastodons_client_guide_work_with_form_json_and_multipart_bodies() {
    let site = Site::start(EMPTY).await;
    let guest = site.anonymous();
    let ada = site.user("ada").await;

    for body in [Body::Form, Body::Json, Body::Multipart] {
        println!("with {body:?}");
        let app = obtain_app_access(body, &guest, ada.id).await;
        let browser = site.user(&format!("{body:?}").to_lowercase()).await;
        let me = log_in(body, &guest, &browser, &app).await;

        let post = act_as_the_user(body, &me, &ada).await;
        read_public_data(&guest, &me, post).await;

        me.delete(post).await;
        ok(body.post(&guest, "/oauth/revoke", &[("token", &me.token)])).await;
        assert_eq!(answer(me.request("GET", "apps/verify_credentials")).await.0, 401);
    }
}

async fn obtain_app_access(body: Body, guest: &User, some_user: i64) -> Value {
    let fields = [
        ("client_name", "Test Application"),
        ("redirect_uris", OUT_OF_BAND),
        ("scopes", "read write push"),
        ("website", "https://myapp.example"),
    ];
    let app = ok(body.post(guest, "apps", &fields)).await;

    let fields = [
        ("client_id", string(&app["client_id"])),
        ("client_secret", string(&app["client_secret"])),
        ("redirect_uri", OUT_OF_BAND),
        ("grant_type", "client_credentials"),
    ];
    let token = ok(body.post(guest, "/oauth/token", &fields)).await;
    assert_eq!(token["scope"], "read");

    let client = guest.with_token(&token);
    let verified = client.get("apps/verify_credentials").await;
    assert_eq!(verified["name"], "Test Application");
    assert_eq!(verified["website"], "https://myapp.example");
    assert_eq!(verified["scopes"], json!(["read", "write", "push"]));
    assert!(!client.token.contains(string(&app["client_secret"])));

    client.get(&format!("accounts/{some_user}/followers")).await;
    client.get(&format!("accounts/{some_user}/following")).await;
    assert_eq!(answer(client.request("GET", "timelines/home")).await.0, 401);
    app
}

async fn log_in(body: Body, guest: &User, browser: &User, app: &Value) -> User {
    let client_id = string(&app["client_id"]);
    let path = format!(
        "/oauth/authorize?client_id={client_id}&scope=read+write+push\
         &redirect_uri={OUT_OF_BAND}&response_type=code"
    );
    assert_eq!(answer(guest.request("GET", &path)).await.0, 200);
    let consent = ok(browser.request("POST", &path)).await;

    let fields = [
        ("grant_type", "authorization_code"),
        ("client_id", client_id),
        ("client_secret", string(&app["client_secret"])),
        ("redirect_uri", OUT_OF_BAND),
        ("code", string(&consent["code"])),
    ];
    let token = ok(body.post(guest, "/oauth/token", &fields)).await;
    assert_eq!(token["scope"], "read write push");

    let me = browser.with_token(&token);
    let account = me.get("accounts/verify_credentials").await;
    assert_eq!((id(&account), &account["source"]["privacy"]), (browser.id, &json!("public")));
    me
}

async fn act_as_the_user(body: Body, me: &User, other: &User) -> i64 {
    let upload = ok(me.upload(IMAGE)).await;
    let fields = [
        ("status", "Grüße\r\n#cats"),
        ("media_ids[]", string(&upload["id"])),
        ("sensitive", "true"),
    ];
    let post = ok(body.post(me, "statuses", &fields)).await;
    assert!(string(&post["content"]).starts_with("<p>Grüße<br><a "), "{post}");
    assert_eq!(post["media_attachments"][0]["id"], upload["id"]);
    assert_eq!(post["sensitive"], true);

    let private = [("status", "secret"), ("visibility", "direct")];
    assert_eq!(answer(body.post(me, "statuses", &private)).await.0, 422);

    let path = format!("accounts/{}/follow", other.id);
    let follow = ok(body.post(me, &path, &[("reblogs", "false")])).await;
    assert_eq!((&follow["following"], &follow["showing_reblogs"]), (&json!(true), &json!(false)));

    ok(body.post(me, &format!("statuses/{}/reblog", id(&post)), &[])).await;
    ok(body.post(me, &format!("statuses/{}/favourite", id(&post)), &[])).await;

    let lists = "timelines/home lists favourites bookmarks \
                 conversations scheduled_statuses follow_requests \
                 mutes blocks notifications suggestions filters \
                 domain_blocks endorsements featured_tags";
    for list in lists.split(' ') {
        assert!(me.get(list).await.is_array(), "{list}");
    }
    for path in ["markers", "preferences", "lists/1", "/api/v2/search?q=ada"] {
        assert!(me.get(path).await.is_object(), "{path}");
    }
    id(&post)
}

async fn read_public_data(guest: &User, author: &User, post: i64) {
    let statuses = format!("accounts/{}/statuses?exclude_reblogs=1", author.id);
    for path in
        ["timelines/public", "timelines/public?limit=2", "timelines/tag/cats?limit=2", &statuses]
    {
        assert_eq!(ids(&guest.get(path).await), [post], "{path}");
    }
    for list in ["reblogged_by", "favourited_by"] {
        assert_eq!(ids(&guest.get(&format!("statuses/{post}/{list}")).await), [author.id]);
    }

    assert_eq!(id(&guest.get(&format!("accounts/{}", author.id)).await), author.id);
    assert_eq!(guest.get(&format!("statuses/{post}")).await["visibility"], "public");
    assert_eq!(guest.get(&format!("statuses/{post}/context")).await["ancestors"], json!([]));
    assert_eq!(ids(&guest.get("directory").await)[0], author.id);

    assert_eq!(guest.get("instance").await["title"], "Feed");
    for list in ["instance/peers", "instance/activity", "custom_emojis", "trends"] {
        assert_eq!(guest.get(list).await, json!([]));
    }
}

#[tokio::test]
async fn only_api_media_token_and_discovery_routes_allow_cross_origin_requests() {
    let site = Site::start(EMPTY).await;
    let ada = site.user("ada").await;
    let guest = site.anonymous();
    let from_afar = async |request: RequestBuilder| {
        let request = request.header("origin", "https://client.example");
        request.header("sec-fetch-site", "cross-site").send().await.unwrap()
    };

    let routes = guest.get("/.well-known/routes").await["routes"].take();
    for route in routes.as_array().unwrap().iter().filter(|route| route["path"] != "*") {
        let method = string(&route["method"]);
        let path = string(&route["path"]).replace(['{', '}'], "");
        let prefixes =
            ["/api/", "/media/", "/nodeinfo/", "/avatar", "/oauth/token", "/oauth/revoke"];
        let is_open = prefixes.iter().any(|prefix| path.starts_with(prefix))
            || ["/.well-known/nodeinfo", "/.well-known/oauth-authorization-server"]
                .contains(&&*path);

        let preflight = guest
            .request("OPTIONS", &path)
            .header("access-control-request-method", method)
            .header("access-control-request-headers", "authorization");
        let preflight = from_afar(preflight).await;
        assert_eq!(preflight.status().is_success(), is_open, "{method} {path}");
        if is_open {
            assert_eq!(preflight.headers()["access-control-allow-methods"], method);
            assert_eq!(preflight.headers()["access-control-allow-headers"], "authorization");
        }

        let response = from_afar(guest.request(method, &path)).await;
        let allowed = response.headers().get("access-control-allow-origin");
        assert_eq!(allowed.is_some_and(|origin| origin == "*"), is_open, "{method} {path}");
        assert!(!response.headers().contains_key("access-control-allow-credentials"));
    }
    assert_eq!(from_afar(ada.draft(&json!({ "status": "hello" }))).await.status(), 200);

    // A request over the client rate limit is rejected before it reaches a route, but its response
    // needs CORS headers, too.
    let options = ["--no-demo", "--client-rate", "1/day"];
    let data = Data::local().with_client_limits();
    let limited = Site::of(vec![Program::start(FEED, &data, &options)], data).await;
    limited.anonymous().get("instance").await;
    let refused = from_afar(limited.anonymous().request("GET", "instance")).await;
    assert_eq!(refused.status(), 429);
    assert_eq!(refused.headers()["access-control-allow-origin"], "*");
    assert!(refused.json::<Value>().await.unwrap()["error"].is_string());
}
