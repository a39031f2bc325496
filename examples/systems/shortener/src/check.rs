//! Checks the texts that clients send.

use common::Problem;
use http::StatusCode;
use url::Url;

/// The longest URL. Browsers and servers accept at least 8,000 characters.
const MAX_URL: usize = 8_000;

/// The longest alias.
const MAX_ALIAS: usize = 64;

/// The longest title, tag, or domain, in bytes.
const MAX_TEXT: usize = 512;

/// The paths that no alias may have.
const PATHS: [&str; 5] = ["shorten", "team", "rest", "metrics", "healthz"];

/// Checks a target. `bases` are the starts of the short URLs of all domains.
pub(crate) fn target(url: &str, mut bases: impl Iterator<Item = Url>) -> Result<String, Problem> {
    at_most(MAX_URL, url.len(), "bytes in the URL")?;
    let url = Url::parse(url).map_err(|error| {
        invalid(format!("Invalid URL `{url}`: {error}. Expected one like https://example.com/."))
    })?;
    let scheme = url.scheme();
    if !matches!(scheme, "http" | "https") {
        return Err(invalid(format!("The URL starts with `{scheme}:`: expected http or https.")));
    }
    if url.authority().contains('@') {
        return Err(invalid("The URL contains a user name, which can hide where it leads."));
    }
    if bases.any(|base| server(&base) == server(&url) && url.path().starts_with(base.path())) {
        return Err(invalid("The URL is itself a short URL, so redirects could go in a circle."));
    }
    Ok(url.into())
}

/// Returns the host and the port, with one name for this machine.
fn server(url: &Url) -> (&str, Option<u16>) {
    let host = url.host_str().unwrap_or_default().trim_end_matches('.');
    (if matches!(host, "127.0.0.1" | "[::1]") { "localhost" } else { host }, url.port())
}

/// Returns whether a link can have this code.
pub(crate) fn is_code(code: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    (1..=MAX_ALIAS).contains(&code.len()) && code.bytes().all(is_allowed) && !PATHS.contains(&code)
}

pub(crate) fn alias(alias: String) -> Result<String, Problem> {
    if is_code(&alias) {
        return Ok(alias);
    }
    Err(invalid(format!(
        "Invalid alias `{alias}`: expected 1 to {MAX_ALIAS} letters, digits, `-`, or `_` \
         that are not a path of this service."
    )))
}

/// Checks a short text, and removes its control characters.
pub(crate) fn text(text: &str) -> Result<String, Problem> {
    at_most(MAX_TEXT, text.len(), "bytes in a title, tag, or domain")?;
    Ok(text.replace(char::is_control, " ").trim().to_owned())
}

/// Checks a tag, and returns it in lower case and without spaces.
pub(crate) fn tag(tag: &str) -> Result<String, Problem> {
    let tag = text(tag)?.to_lowercase().replace(char::is_whitespace, "-");
    if tag.is_empty() { Err(invalid("A tag must not be empty.")) } else { Ok(tag) }
}

/// Checks a domain, and returns it as browsers write it in `Host`.
pub(crate) fn domain(domain: &str) -> Result<String, Problem> {
    match Url::parse(&format!("http://{}", text(domain)?)) {
        Ok(url) if !domain.contains(['/', '@', '?', '#']) => Ok(url.authority().to_owned()),
        _ => Err(invalid(format!("Invalid domain `{domain}`: expected one like sho.rt."))),
    }
}

pub(crate) fn at_most(max: usize, found: usize, what: &str) -> Result<(), Problem> {
    let too_many = || invalid(format!("There are {found} {what}: expected at most {max}."));
    if found > max { Err(too_many()) } else { Ok(()) }
}

pub(crate) fn invalid(detail: impl Into<String>) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, "shortener:invalid-link", detail)
}
