//! The pages. Their files are in the folder `page`.

use std::sync::LazyLock;

use common::Page;

const STYLE: &str = include_str!("page/style.css");

pub(crate) static HOME: LazyLock<Page> = LazyLock::new(|| {
    page("Shortener", include_str!("page/home.html"), include_str!("page/home.js"))
});

pub(crate) static TEAM: LazyLock<Page> =
    LazyLock::new(|| page("Links", include_str!("page/team.html"), include_str!("page/team.js")));

pub(crate) static STATISTICS: LazyLock<Page> = LazyLock::new(|| {
    page("Clicks", include_str!("page/statistics.html"), include_str!("page/statistics.js"))
});

pub(crate) fn notice(title: &str) -> Page {
    page(title, &format!("<main><h1>{title}</h1><a href=\"/\">Shorten a link</a></main>"), "")
}

fn page(title: &str, body: &str, script: &str) -> Page {
    Page::new(title, STYLE, body, &[include_str!("page/shared.js"), script].concat())
}
