//! Third-party clients, and the page.

use testing::{client, installed, is_long, python};

use crate::support::Site;

const SMALL: &[&str] = &["--users", "200", "--demo-password", "secret"];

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
async fn masto_js_and_megalodon_detect_the_server_and_work() {
    let site = Site::start(SMALL).await;
    client("feed-libraries.mjs", &[&site.nodes[0].url("")]);
}

#[tokio::test]
async fn the_page_works_on_desktop_and_phone_and_runs_no_injected_script() {
    let demo: &[&str] = if is_long() { &[] } else { &["--users", "600", "--pull-from", "500"] };
    let site = Site::start(&[demo, &["--demo-password", "secret"]].concat()).await;
    client("feed-page.mjs", &[&site.nodes[0].url("")]);
}
