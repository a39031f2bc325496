//! Tests with third-party Mastodon clients, and tests of the feed's own web page.

use testing::{client, installed, is_long, python};

use crate::support::Site;

const SMALL: &[&str] = &["--users", "200", "--demo-password", "secret"];

#[tokio::test]
async fn the_toot_command_line_client_works() {
    if installed("toot") {
        let site = Site::start(SMALL).await;
        client("feed-toot.mjs", &[&site.nodes[0].url("")]);
    }
}

#[tokio::test]
async fn the_mastodon_py_client_library_works() {
    let site = Site::start(SMALL).await;
    python("feed.py", &["mastodon"], &[&site.nodes[0].url("")]);
}

#[tokio::test]
async fn the_masto_js_and_megalodon_client_libraries_detect_the_server_and_work() {
    let site = Site::start(SMALL).await;
    client("feed-libraries.mjs", &[&site.nodes[0].url("")]);
}

#[tokio::test]
async fn the_web_page_works_on_desktop_and_phone_and_runs_no_injected_script() {
    let demo: &[&str] = if is_long() { &[] } else { &["--users", "600", "--pull-from", "500"] };
    let site = Site::start(&[demo, &["--demo-password", "secret"]].concat()).await;
    client("feed-page.mjs", &[&site.nodes[0].url("")]);
}
