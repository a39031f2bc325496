//! Clients that others wrote, and the page.

use testing::{client, installed, python};

use crate::site::Site;

const SMALL: &[&str] = &["--people", "200", "--demo-password", "secret"];

#[tokio::test]
async fn toot_works() {
    if installed("toot") {
        let site = Site::start(SMALL).await;
        client("feed-toot.mjs", &[&site.nodes[0].url("")]);
    }
}

#[tokio::test]
async fn mastodon_py_works() {
    let site = Site::start(SMALL).await;
    python("feed.py", &["mastodon"], &[&site.nodes[0].url("")]);
}

#[tokio::test]
async fn the_page_shows_where_a_post_goes_and_runs_no_foreign_script() {
    let site = Site::start(&["--demo-password", "secret"]).await;
    client("feed-page.mjs", &[&site.nodes[0].url("")]);
}
