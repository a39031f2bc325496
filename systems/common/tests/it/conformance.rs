//! Runs the conformance suite against `notes`, a small system that uses the accounts and objects of
//! `common`. Also checks that the suite finds each defect that we deliberately put into that
//! system.

mod notes;

use std::path::PathBuf;
use std::{env, fs};

use tempfile::TempDir;
use testing::conformance::{
    self, Client, Dependency, Description, Request, Result, Role, Route, System, accounts,
};
use testing::ensure;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/conformance");

/// The `notes` system for the conformance suite. `F` is a function that modifies the system's
/// `Description`.
struct Notes<F>(F);

impl<F: Fn(Description) -> Description + Sync> System for Notes<F> {
    fn describe(&self) -> Description {
        self.0(describe(DIRECTORY.into()).routes(own_routes()))
    }

    async fn sign_up(&self, client: &mut Client, role: Role) -> Result {
        accounts::sign_up(client, role).await?;
        let secret = format!("the-secret-of-{}", client.get("name").unwrap_or_default());
        client.set("secret", &secret);
        client.ok(Request::new("PUT /notes/{name}").body("{secret}")).await?;
        Ok(())
    }

    async fn probe(&self, client: &Client) -> Result {
        client.ok(Request::new("PUT /notes/{name}").body("{secret}")).await?;
        let note = client.on_next_node().ok("GET /notes/{name}").await?;
        ensure!(Some(&*note.text()) == client.get("secret"), "the note has become {note}");

        let echo = client.ok(Request::resp(&["AUTH {token}", "ECHO hello"]).port("--side")).await?;
        ensure!(echo.text() == "hello", "the echo is {echo}");
        Ok(())
    }

    async fn revoke(&self, client: Client) -> Result<Vec<Client>> {
        accounts::revoke(client).await
    }

    async fn routes(&self, client: &Client) -> Result<Vec<String>> {
        let mut routes = conformance::reported_routes(client).await?;
        routes.push("RESP ECHO".to_owned());
        Ok(routes)
    }
}

fn describe(directory: PathBuf) -> Description {
    Description::new(format!("{DIRECTORY}/notes"), directory, 7000)
        .env("TEST_BINARY", env::current_exe().unwrap().to_str().unwrap())
        .env(accounts::ENV.0, accounts::ENV.1)
        .port("--side", 7050)
        .peers(2, "--node")
        .options(&["--advertise", "{peer}", "--members", "{peers}"])
        .readme_setup("echo 'Buy milk' >note.txt")
        .routes(conformance::monitoring_routes())
        .routes(accounts::routes())
}

fn own_routes() -> [Route; 6] {
    [
        Route::public("GET /version").unlimited(),
        Route::owner("GET /notes/{name}"),
        Route::owner(Request::new("PUT /notes/{name}").body("{text}")),
        Route::user(Request::new("GET /events").endless()),
        Route::user(Request::websocket("/socket", &["{token}", "{token}"]).refused_with("error")),
        Route::user(Request::resp(&["AUTH {token}", "ECHO {text}"]).port("--side")),
    ]
}

/// Runs the suite's check named `scene` after applying `change` to the description, and asserts
/// that it reports a failure that contains `problem`.
fn finds(scene: &str, problem: &str, change: impl Fn(Description) -> Description + Sync) {
    let failures = conformance::play(&Notes(change), scene);
    assert!(failures.iter().any(|failure| failure.problem.contains(problem)), "{failures:#?}");
}

fn defect(name: &str) -> impl Fn(Description) -> Description + Sync {
    move |description| description.options(&["--defect", name])
}

#[test]
fn a_system_without_defects_passes_the_suite() {
    conformance::check(&Notes(|description: Description| {
        description
            .depends_on(Dependency::Postgres, "db_up")
            .depends_on(Dependency::S3, "objects_up")
            .depends_on(Dependency::Peer, "peers_up")
    }));
}

#[test]
fn the_conformance_attacks_also_run_over_http2() {
    let hello = Route::public(Request::new("POST /hello").body("{text}").port("--side"));
    let notes =
        Notes(|description: Description| description.routes([hello.clone()]).http2("--side"));
    let failures = conformance::play(&notes, "HTTP/2, POST /hello");
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn finds_a_route_that_is_missing_from_the_system_description() {
    let without_own_routes = |_| describe(DIRECTORY.into());
    finds("routes: described", "GET /notes/{name}", without_own_routes);
}

#[test]
fn finds_a_route_without_a_rate_limit() {
    finds("routes: limited", "`GET /notes/{name}` has no rate limit", defect("no-rate-limit"));
}

#[test]
fn finds_a_missing_ownership_check() {
    finds("access", "`GET /notes/{name}`: another user got 200", defect("no-owner-check"));
}

#[test]
fn finds_a_route_that_leaks_a_secret_to_other_users() {
    let open_to_all = |description: Description| {
        defect("no-owner-check")(description).routes([Route::user("GET /notes/{name}?again")])
    };
    finds("access", "another user got the owner's secret", open_to_all);
}

#[test]
fn finds_a_revoked_token_that_still_works() {
    let problem = "`GET /socket`: a client with revoked credentials got 200";
    finds("access", problem, defect("tokens-stay-valid"));
}

#[test]
fn finds_unbounded_memory() {
    finds("isolation: PUT /notes/", "memory grew", defect("keeps-versions-in-memory"));
}

#[test]
fn finds_unbounded_storage() {
    finds("isolation: PUT /notes/", "a client has stored", defect("keeps-versions-on-disk"));
}

#[test]
fn finds_a_wrong_command_in_the_readme() {
    let directory = TempDir::new().unwrap();
    let readme = "```sh\nnotes\ncurl -u ada:PASSWORD -T note.txt localhost:7000/notes/bob\n```";
    fs::write(directory.path().join("README.md"), readme).unwrap();
    finds("documentation", "error: 403", |_| describe(directory.path().into()));
}
