//! Refuses the input that would make `dav-server` panic, overflow the stack, ignore a condition, or walk a whole tree.

use axum::body::Body;
use bytes::Bytes;
use http::header::{CONTENT_RANGE, IF_MATCH, IF_NONE_MATCH};
use http::request::Parts;

use crate::error::{Error, Result};
use crate::upload::read_all;

const MAX_XML: usize = 16_384;
const MAX_TAGS: usize = 256;

/// Each condition in the header `If` can cost a query.
const MAX_IF: usize = 4096;

pub(super) fn check_headers(Parts { method, headers, .. }: &mut Parts) -> Result<()> {
    if *method == "PROPFIND"
        && !headers.get_all("depth").iter().all(|depth| depth == "0" || depth == "1")
    {
        return Err(Error::Forbidden("A listing has one level: expected `Depth` 0 or 1."));
    }
    if headers.contains_key(CONTENT_RANGE) {
        return Err(Error::invalid("Content-Range", "a whole file, without this header"));
    }
    if !headers
        .get_all("if")
        .iter()
        .all(|text| text.len() <= MAX_IF && text.to_str().is_ok_and(is_closed))
    {
        return Err(Error::invalid(
            "If",
            format!("at most {MAX_IF} bytes with `<token>` and `[\"etag\"]`"),
        ));
    }
    // Listings of `dav-server` show an ETag without its quotes, but it accepts none in that form.
    for name in [IF_MATCH, IF_NONE_MATCH] {
        let lines = headers.get_all(&name).iter().map(|line| line.to_str().unwrap_or_default());
        let quote = |tag: &str| match tag.trim() {
            "*" => "*".to_owned(),
            tag => format!("\"{}\"", tag.replace('"', "")),
        };
        let tags: Vec<_> = lines.flat_map(|line| line.split(',')).map(quote).collect();
        if !tags.is_empty() {
            let tags = tags.join(",").parse();
            headers.insert(name, tags.map_err(|_| Error::invalid("If-Match", "a list of ETags"))?);
        }
    }
    Ok(())
}

/// Returns whether each token and each `ETag` of a header `If` has its end.
fn is_closed(mut text: &str) -> bool {
    while let Some(start) = text.find(['<', '[']) {
        let (end, quotes) = if text[start..].starts_with('<') { ('>', 0) } else { (']', 2) };
        match text[start..].split_once(end) {
            Some((item, rest)) if item.matches('"').count() == quotes => text = rest,
            _ => return false,
        }
    }
    true
}

/// Reads a body that is safe to parse. The parser recurses for each level, so deep XML would overflow the stack.
/// Entities and UTF-16 could hide tags from the count.
pub(super) async fn read_xml(body: Body) -> Result<Bytes> {
    let xml = read_all(body, MAX_XML).await?;
    let text = str::from_utf8(&xml)
        .ok()
        .filter(|text| !text.contains('\0') && !text.contains("<!DOCTYPE"));
    let text = text.ok_or_else(|| Error::invalid("body", "XML in UTF-8 without a DOCTYPE"))?;
    if text.matches('<').count() > MAX_TAGS {
        return Err(Error::TooLarge { field: "body", limit: MAX_TAGS, unit: "tags" });
    }
    Ok(xml)
}
