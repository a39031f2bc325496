//! Shows the gateway's own errors as an HTML page if a browser has navigated to the URL.

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Response};

use super::problem::Problem;

/// Returns whether the `Accept` header lists HTML first, as it does when a browser navigates to a
/// page.
pub(crate) fn is_wanted(request: &HeaderMap) -> bool {
    request.get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"))
}

/// Replaces the JSON body of an error response with an HTML page. Keeps the status, and all headers
/// except `Content-Type` and `Content-Length`.
pub(crate) fn show<B: From<Bytes>>(response: &mut Response<B>, problem: Problem) {
    let title = response.status().canonical_reason().unwrap_or("Error");
    let detail = problem.to_string().replace('&', "&amp;").replace('<', "&lt;");
    let way_back = common::arcade::url().map_or_else(String::new, |url| {
        format!("<p>If this system is stopped, start it in the <a href=\"{url}\">arcade</a>.</p>\n")
    });

    let page = format!(
        "<!doctype html>\n<html lang=\"en\">\n\
         <meta name=\"viewport\" content=\"width=device-width\">\n\
         <meta name=\"color-scheme\" content=\"light dark\">\n\
         <link rel=\"icon\" href=\"data:,\">\n\
         <title>{title}</title>\n\
         <body style=\"max-width: 36em; margin: 14vh auto; padding: 0 1em; \
         background: Canvas; font: 16px/1.5 system-ui\">\n\
         <h1>{title}</h1>\n<p>{detail}</p>\n{way_back}"
    );
    *response.body_mut() = Bytes::from(page).into();

    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.remove(CONTENT_LENGTH);
}
