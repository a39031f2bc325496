//! Runs the conformance suite on the feed. Describes the feed's routes, and a probe that checks
//! that the feed works.

use serde_json::json;
use testing::conformance::{
    self, Client, Dependency, Description, Request, Result, Role, Route, System, accounts,
};
use testing::ensure;

use crate::support::{FEED, FILE_HEAD, FORM};

/// The number of bytes that one client can store as posts during an attack. Posts have no quota,
/// but the default rate limit allows a burst of 300 posts, each taking up to 16 KiB plus its index
/// entries.
const POSTS: u64 = 7_000_000;

#[test]
fn passes_the_suite() {
    conformance::check(&Feed);
}

#[test]
fn works_with_tls_and_refuses_a_wrong_certificate() {
    conformance::check_tls(&Feed);
}

struct Feed;

impl System for Feed {
    fn describe(&self) -> Description {
        let mut description = Description::new(FEED, env!("CARGO_MANIFEST_DIR"), 7900)
            .env(accounts::ENV.0, accounts::ENV.1)
            // Create a small demo. Setting this in the environment makes the README's commands
            // start quickly, too.
            .env("DEMO_USERS", "100")
            .options(&["--quota", "5MB"])
            .readme_setup(&format!("cp '{}/web/avatar.png' cat.png", env!("CARGO_MANIFEST_DIR")))
            .routes(conformance::monitoring_routes())
            .routes(accounts::routes())
            .routes(public_routes())
            .routes(oauth_routes())
            .routes(user_routes());

        if cfg!(all(feature = "postgres", feature = "redis", feature = "s3")) {
            description = description
                .depends_on(Dependency::Postgres, "db_up")
                .depends_on(Dependency::Redis, "redis_available")
                .depends_on(Dependency::Peer, "db_nodes");
            // The S3 server is slow to start, so use it only if `VOUSSOIR_LONG` is set. Otherwise,
            // the nodes share a directory next to their data directories.
            description = if testing::is_long() {
                description.depends_on(Dependency::S3, "objects_up")
            } else {
                description.options(&["--objects", "../objects"])
            };
        } else {
            testing::skip("the scenes with a cluster need --all-features");
        }
        description
    }

    async fn sign_up(&self, client: &mut Client, role: Role) -> Result {
        accounts::sign_up(client, role).await?;
        // User 3 is Stella, the demo's celebrity.
        client.set("star", "3");

        let upload = client.ok(upload("POST /api/v2/media")).await?;
        client.set("upload", &upload.field("/id")?);
        client.set("file", upload.field("/url")?.rsplit('/').next().unwrap_or_default());

        if client.needs("post") {
            let post = client.ok("POST /api/v1/statuses?status=hello").await?;
            client.set("post", &post.field("/id")?);
        }
        if client.needs("client") {
            let app = client.ok("POST /api/v1/apps?client_name=app&redirect_uris=app:back").await?;
            client.set("client", &app.field("/client_id")?);
            client.set("client_secret", &app.field("/client_secret")?);
        }
        Ok(())
    }

    /// Posts, reads the feed on another node, and downloads an image.
    async fn probe(&self, client: &Client) -> Result {
        let post = client.ok("POST /api/v1/statuses?status=probe").await?.field("/id")?;
        let feed = client.on_next_node().ok("GET /api/v1/timelines/home").await?;
        ensure!(feed.text().contains(&post), "the feed lacks the new post: {feed}");

        client.ok("GET /media/{file}").await?;
        Ok(())
    }

    async fn revoke(&self, client: Client) -> Result<Vec<Client>> {
        let grant = "grant_type=password&username={name}&password={password}";
        let line = format!(
            "POST /oauth/token?client_id={{client}}&client_secret={{client_secret}}&{grant}"
        );
        let token = client.ok(&*line).await?.field("/access_token")?;
        let mut app = client.clone();
        app.authenticate("authorization", &format!("Bearer {token}"));
        app.on_next_node().ok("GET /api/v1/timelines/home").await?;

        let mut revoked = accounts::revoke(client).await?;
        revoked.push(app);
        Ok(revoked)
    }
}

fn upload(line: &str) -> Request {
    // The file is a GIF that ends within its pixels, and so is stored whole.
    let form = format!("{FILE_HEAD}GIF89a1111111,1111111111{{text}}\r\n--cut--\r\n");
    Request::new(line).header("content-type", FORM).body(form)
}

/// Describes a route from an example request, and derives the route's path by replacing the
/// example's placeholder, such as `{post}`, with `{id}`.
fn with_id(describe: fn(Request) -> Route, line: &str) -> Route {
    let path = line.split([' ', '?']).nth(1).unwrap_or_default();
    let path = ["{post}", "{star}", "{upload}"]
        .iter()
        .fold(path.to_owned(), |path, id| path.replace(id, "{id}"));
    describe(Request::new(line)).path(&path)
}

fn public_routes() -> Vec<Route> {
    let lines = [
        "GET /",
        "GET /avatar.png",
        "GET /.well-known/nodeinfo",
        "GET /nodeinfo/2.0",
        "GET /api/v1/instance",
        "GET /api/v2/instance",
        "GET /api/v1/timelines/public?limit=80",
        "GET /api/v1/directory?limit=80",
        "GET /api/v2/search?q={text}",
        "GET /api/v1/accounts/search?q=a",
        "GET /api/v1/accounts/lookup?acct=stella",
        "GET /api/v1/accounts/{star}",
        "GET /api/v1/accounts/{star}/statuses?limit=80",
        "GET /api/v1/accounts/{star}/followers?limit=80",
        "GET /api/v1/accounts/{star}/following?limit=80",
        "GET /api/v1/statuses/{post}",
        "GET /api/v1/statuses/{post}/context",
        "GET /api/v1/statuses/{post}/favourited_by",
        "GET /api/v1/statuses/{post}/reblogged_by",
    ];

    let mut routes = Vec::from(lines.map(|line| with_id(Route::public, line)));
    routes.extend([
        Route::public("GET /api/v1/timelines/tag/{text}").path("/api/v1/timelines/tag/{hashtag}"),
        Route::public("GET /media/{file}").path("/media/{name}"),
        Route::public("GET /api/v1/custom_emojis").path("*"),
    ]);
    routes
}

fn oauth_routes() -> Vec<Route> {
    let app =
        json!({ "client_name": "{text}", "redirect_uris": "app:{text}", "website": "{text}" });
    let grant = json!({
        "client_id": "{client}", "client_secret": "{client_secret}",
        "grant_type": "password", "username": "{name}", "password": "{password}",
    });
    let question = "client_id={client}&redirect_uri=app:back&response_type=code&state={text}";

    vec![
        Route::public("GET /.well-known/oauth-authorization-server"),
        Route::public(Request::new("POST /api/v1/apps").json(&app)),
        // This route only accepts an app's token, which the suite's request does not have.
        Route::public("GET /api/v1/apps/verify_credentials").status(401),
        Route::public("GET /oauth/authorize"),
        Route::public(&*format!("GET /oauth/question?{question}")),
        Route::user(&*format!("POST /oauth/authorize?{question}")),
        Route::public(Request::new("POST /oauth/token").json(&grant)),
        Route::public("POST /oauth/revoke?token={client}.InJlYWQi.{text}"),
    ]
}

fn user_routes() -> Vec<Route> {
    let lines = [
        "GET /api/v1/accounts/verify_credentials",
        "GET /api/v1/accounts/relationships?id={star}",
        "POST /api/v1/accounts/{star}/follow",
        "POST /api/v1/accounts/{star}/unfollow",
        "GET /api/v1/timelines/home?limit=80",
        "GET /api/v1/timelines/list/1",
        "GET /api/v1/lists",
        "GET /api/v1/lists/1",
        "GET /api/v1/favourites",
        "GET /api/v1/notifications",
        "POST /api/v1/notifications/clear",
        "POST /api/v1/statuses/{post}/favourite",
        "POST /api/v1/statuses/{post}/unfavourite",
        "POST /api/v1/statuses/{post}/reblog",
        "POST /api/v1/statuses/{post}/unreblog",
    ];
    let draft = json!({ "status": "@ada #news http://a/{text}", "spoiler_text": "{text}" });
    let publish = Request::new("POST /api/v1/statuses").header("idempotency-key", "{unique}{text}");

    let mut routes = Vec::from(lines.map(|line| with_id(Route::user, line)));
    routes.extend([
        Route::user(publish.json(&draft)).quota(POSTS),
        Route::user(upload("POST /api/v1/media")).quota(6_000_000),
        Route::user(upload("POST /api/v2/media")).quota(6_000_000),
        with_id(Route::owner, "DELETE /api/v1/statuses/{post}"),
        with_id(Route::owner, "GET /api/v1/media/{upload}"),
        with_id(Route::owner, "PUT /api/v1/media/{upload}?description={text}"),
        Route::operator("GET /settings"),
        Route::operator(Request::new("PATCH /settings").json(&json!({ "pull_from": 10_000 }))),
        Route::operator("GET /reach/{post}"),
    ]);
    routes
}
