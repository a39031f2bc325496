//! The web pages, whose files are in the `web` directory.

use common::Page;
use common::accounts::SIGN_IN;

const STYLE: &str = include_str!("../../web/feed.css");

pub(super) fn feed() -> Page {
    let script = concat!(
        include_str!("../../web/feed.js"),
        include_str!("../../web/views.js"),
        include_str!("../../web/console.js"),
    );
    Page::new("Feed", STYLE, include_str!("../../web/feed.html"), script)
        .with_head(SIGN_IN)
        .with_primitives(&[
            ("Cache", "feed/src/cache.rs"),
            ("DecayedWeight", "feed/src/ranking.rs"),
            ("RateLimitLayer", "feed/src/rate_limit.rs"),
        ])
}

pub(super) fn consent() -> Page {
    let body = include_str!("../../web/authorize.html");
    Page::new("Feed", STYLE, body, include_str!("../../web/authorize.js")).with_head(SIGN_IN)
}
