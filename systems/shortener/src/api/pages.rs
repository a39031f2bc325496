//! The web pages, whose files are in the `web` directory.

use std::sync::LazyLock;

use common::Page;

const STYLE: &str = include_str!("../../web/style.css");

pub(super) static HOME: LazyLock<Page> = LazyLock::new(|| {
    page("Shortener", include_str!("../../web/home.html"), include_str!("../../web/home.js"))
});

pub(super) static TEAM: LazyLock<Page> = LazyLock::new(|| {
    page("Links", include_str!("../../web/team.html"), include_str!("../../web/team.js"))
});

pub(super) static STATISTICS: LazyLock<Page> = LazyLock::new(|| {
    page(
        "Clicks",
        include_str!("../../web/statistics.html"),
        include_str!("../../web/statistics.js"),
    )
});

pub(super) fn notice(title: &str) -> Page {
    page(title, &format!("<main><h1>{title}</h1><a href=\"/\">Shorten a link</a></main>"), "")
}

fn page(title: &str, body: &str, script: &str) -> Page {
    Page::new(title, STYLE, body, &[include_str!("../../web/shared.js"), script].concat())
        .with_primitives(&[
            ("ShortCode", "shortener/src/codes.rs"),
            ("Cache", "shortener/src/cache.rs"),
            ("WriteBehind", "shortener/src/clicks.rs"),
        ])
}
