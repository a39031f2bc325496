//! A page for the browser: one document that loads nothing from elsewhere.

use axum::body::Bytes;
use axum::response::{Html, IntoResponse, Response};
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY};

/// Colors, cards, buttons, and text in a light and a dark theme.
pub const STYLE: &str = include_str!("page/style.css");

const HELPERS: &str = include_str!("page/shared.js");

/// Makes browsers refuse to load anything that the page does not need.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; \
                      connect-src 'self'; img-src 'self' data: blob:; media-src 'self' blob:; \
                      frame-ancestors 'none'";

/// A page. Cloning it is cheap, so a route can be `get(async || page)`.
#[derive(Clone, Debug)]
pub struct Page(Bytes);

impl Page {
    /// Creates a page from its title, a style that follows [`STYLE`], the content of `<body>`, and a
    /// script. The script can use the helpers of `page/shared.js`, such as `$`, `element`, and `fetchJson`.
    pub fn new(title: &str, style: &str, body: &str, script: &str) -> Self {
        let page = format!(
            "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width\">\n<title>{title}</title>\n\
             <link rel=\"icon\" href=\"data:,\">\n<style>\n{STYLE}{style}</style>\n\
             <script>\n{HELPERS}</script>\n</head>\n\
             <body>\n{body}<script type=\"module\">\n{script}</script>\n</body>\n</html>\n"
        );
        Self(page.into())
    }

    /// Adds tags to `<head>`, such as `<link rel="search" …>`.
    #[must_use]
    pub fn with_head(self, tags: &str) -> Self {
        let page = String::from_utf8_lossy(&self.0);
        Self(page.replacen("</head>", &format!("{tags}</head>"), 1).into())
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        ([(CONTENT_SECURITY_POLICY, POLICY), (CACHE_CONTROL, "no-cache")], Html(self.0))
            .into_response()
    }
}
