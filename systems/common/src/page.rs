//! Builds a web page as a single HTML document that loads nothing from other sites.

use axum::body::Bytes;
use axum::response::{Html, IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY};
use sha2::{Digest, Sha256};

use crate::arcade;

/// Colors, cards, buttons, and text in a light and a dark theme.
pub const STYLE: &str = include_str!("page/style.css");

const HELPERS: &str = include_str!("page/shared.js");

/// The content security policy, which makes browsers block anything that the page does not need.
/// The hashes of the page's scripts are appended to it.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; connect-src 'self'; \
                      img-src 'self' data: blob:; media-src 'self' blob:; \
                      base-uri 'none'; frame-ancestors 'none'; script-src";

/// The name of a voussoir type, and the path of a file that uses it.
type Primitive = (&'static str, &'static str);

/// A page. Cloning it is cheap, so a route can be `get(async || page)`.
///
/// Its content security policy allows only its own scripts, by their hashes. So a script that an
/// attacker injects does not run, and neither does an attribute such as `onclick`.
#[derive(Clone, Debug)]
pub struct Page {
    html: Bytes,
    policy: String,
    primitives: &'static [Primitive],
}

impl Page {
    /// Creates a page from its title, its CSS (which is appended to [`STYLE`]), the content of
    /// `<body>`, and a script. The script can use the helpers in `page/shared.js`, such as `$`,
    /// `element`, and `fetchJson`.
    pub fn new(title: &str, style: &str, body: &str, script: &str) -> Self {
        let html = format!(
            "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width\">\n<title>{title}</title>\n\
             <link rel=\"icon\" href=\"data:,\">\n<style>\n{STYLE}{style}</style>\n\
             <script>{HELPERS}</script>\n</head>\n\
             <body>\n{body}<script type=\"module\">{script}</script>\n</body>\n</html>\n"
        );

        let mut page = Self { html: html.into(), policy: POLICY.to_owned(), primitives: &[] };
        page.allow(HELPERS);
        page.allow(script);
        page
    }

    /// Adds tags to `<head>`, such as `<link rel="search" …>`. Any scripts in them are allowed to
    /// run, so `tags` must be a constant.
    #[must_use]
    pub fn with_head(mut self, tags: &'static str) -> Self {
        let html = String::from_utf8_lossy(&self.html);
        self.html = html.replacen("</head>", &format!("{tags}</head>"), 1).into();

        for element in tags.split("<script").skip(1) {
            let content =
                element.split_once('>').and_then(|(_, rest)| rest.split_once("</script>"));
            if let Some((script, _)) = content {
                self.allow(script);
            }
        }
        self
    }

    /// Adds the navigation bar that the systems' pages share. The bar lists the voussoir types that
    /// the page demonstrates. Each item of `primitives` is a type and the file in `systems` that
    /// uses it, such as `("Cache", "shortener/src/cache.rs")`. If the system runs inside the
    /// `arcade` program, the bar links to these files, and back to the arcade's page.
    #[must_use]
    pub fn with_primitives(self, primitives: &'static [Primitive]) -> Self {
        Self { primitives, ..self }
    }

    fn header(&self) -> String {
        let arcade = arcade::url();
        let item = |class: &str, path: &str, content: &str| match &arcade {
            Some(url) => format!("<a class=\"{class}\" href=\"{url}{path}\">{content}</a>"),
            None => format!("<span class=\"{class}\">{content}</span>"),
        };

        let mut items =
            item("brand", "", if arcade.is_some() { "← voussoir arcade" } else { "voussoir" });
        for (name, file) in self.primitives {
            let content = format!("{name} <small>{file}</small>");
            items += &item("primitive", &format!("source/{file}"), &content);
        }
        format!("<div id=\"tour\" role=\"navigation\">{items}</div>")
    }

    fn allow(&mut self, script: &str) {
        // Hash the script with `\n` line breaks, as browsers do. Git may have converted the line
        // breaks to `\r\n` at checkout.
        let hash = BASE64_STANDARD.encode(Sha256::digest(script.replace("\r\n", "\n")));
        self.policy.extend([" 'sha256-", &hash, "'"]);
    }
}

impl IntoResponse for Page {
    fn into_response(mut self) -> Response {
        // Add the navigation bar now rather than when the page is created. The bar links to the
        // arcade, whose address is not known yet when the gateway creates its page.
        if !self.primitives.is_empty() {
            let start = format!("<body>\n{}", self.header());
            self.html = String::from_utf8_lossy(&self.html).replacen("<body>", &start, 1).into();
        }

        let policy = [(CONTENT_SECURITY_POLICY, self.policy)];
        (policy, [(CACHE_CONTROL, "no-cache")], Html(self.html)).into_response()
    }
}
