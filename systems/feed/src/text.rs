//! The text of a post: its links, mentions, and hashtags, its length, and its HTML.

use std::collections::BTreeSet;
use std::fmt::Write;

use common::accounts::is_name;
use unicode_segmentation::UnicodeSegmentation;

use crate::post::Content;

/// The number of characters that each URL counts as in a post's length. Clients count in the same
/// way.
pub(crate) const URL_LENGTH: usize = 23;

const MAX_HASHTAG_BYTES: usize = 200;

/// A part of a post's text. A mention and a hashtag exclude their leading `@` or `#`.
#[derive(Clone, Copy)]
enum Token<'a> {
    Character(char),
    Url(&'a str),
    Mention(&'a str),
    Hashtag(&'a str),
}

/// Returns the length that a client shows: an emoji counts once, and a URL as [`URL_LENGTH`].
pub(crate) fn length(text: &str) -> usize {
    let mut counted = String::new();
    for (token, source) in tokens(text) {
        match token {
            Token::Url(_) => counted.push_str(&"x".repeat(URL_LENGTH)),
            _ => counted.push_str(source),
        }
    }
    counted.graphemes(true).count()
}

/// Returns the lowercase names of the users mentioned in `text`, such as `ada` for `@Ada`.
pub(crate) fn mentions(text: &str) -> BTreeSet<String> {
    let names = tokens(text).filter_map(|(token, _)| match token {
        Token::Mention(name) => Some(name.to_ascii_lowercase()),
        _ => None,
    });
    names.collect()
}

/// Returns the lowercase hashtags in `text`, such as `cats` for `#Cats`.
pub(crate) fn hashtags(text: &str) -> BTreeSet<String> {
    let names = tokens(text).filter_map(|(token, _)| match token {
        Token::Hashtag(name) => Some(name.to_lowercase()),
        _ => None,
    });
    names.collect()
}

/// Converts a post to HTML, with the CSS classes by which clients recognize mentions and hashtags.
/// The text is escaped, so users cannot inject markup.
pub(crate) fn html(content: &Content, origin: &str) -> String {
    if content.text.is_empty() {
        return String::new();
    }

    let mut html = String::from("<p>");
    for (token, source) in tokens(&content.text) {
        // Mentions and hashtags are written unescaped, because they cannot contain special
        // characters.
        _ = match token {
            Token::Character('<') => html.write_str("&lt;"),
            Token::Character('>') => html.write_str("&gt;"),
            Token::Character('&') => html.write_str("&amp;"),
            Token::Character('"') => html.write_str("&quot;"),
            Token::Character('\n') => html.write_str("<br>"),
            Token::Character('\r') => Ok(()),
            Token::Character(other) => html.write_char(other),
            Token::Url(url) => {
                let url = url.replace('&', "&amp;");
                let attributes = r#"rel="nofollow noopener noreferrer" target="_blank""#;
                write!(html, r#"<a href="{url}" {attributes}>{url}</a>"#)
            }
            Token::Mention(name) => {
                match content.mentions.iter().find(|(_, known)| known.eq_ignore_ascii_case(name)) {
                    Some((id, _)) => write!(
                        html,
                        "<span class=\"h-card\"><a href=\"{origin}/#user={id}\" \
                         class=\"u-url mention\">@<span>{name}</span></a></span>"
                    ),
                    None => html.write_str(source),
                }
            }
            // If the stored `hashtags` list is empty, the post does not appear in any hashtag's
            // timeline, so write the hashtag as plain text instead of a link.
            Token::Hashtag(_) if content.hashtags.is_empty() => html.write_str(source),
            Token::Hashtag(name) => write!(
                html,
                "<a href=\"{origin}/#tag={}\" class=\"mention hashtag\" rel=\"tag\">\
                 #<span>{name}</span></a>",
                name.to_lowercase()
            ),
        };
    }

    html + "</p>"
}

/// Splits a string into tokens, and returns each with the text that it was parsed from.
fn tokens(mut rest: &str) -> impl Iterator<Item = (Token<'_>, &str)> {
    let mut is_inside_word = false;

    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let link = if is_inside_word { None } else { link(rest) };
        let (token, length) = link.unwrap_or((Token::Character(first), first.len_utf8()));

        let source;
        (source, rest) = rest.split_at(length);
        is_inside_word = source.ends_with(|last| is_word(last) || "/@#".contains(last));
        Some((token, source))
    })
}

/// Returns the mention, hashtag, or URL at the start of `text`, and its length in bytes.
fn link(text: &str) -> Option<(Token<'_>, usize)> {
    if let Some(rest) = text.strip_prefix('@') {
        let name = take_while(rest, |next| is_word(next) || next == '-');
        // `@ada@elsewhere` refers to a user on another server, so it is not a mention.
        let is_local = !rest[name.len()..].starts_with('@') && is_name(&name.to_ascii_lowercase());
        return is_local.then_some((Token::Mention(name), 1 + name.len()));
    }

    if let Some(rest) = text.strip_prefix('#') {
        // Take whole graphemes, because many scripts have combining marks that do not count as
        // letters.
        let is_letter = |grapheme: &&str| {
            grapheme.starts_with(is_word)
                && grapheme.chars().all(|it| is_word(it) || !it.is_ascii())
        };
        let name = &rest[..rest.graphemes(true).take_while(is_letter).map(str::len).sum()];
        let is_valid = name.contains(char::is_alphabetic) && name.len() <= MAX_HASHTAG_BYTES;
        return is_valid.then_some((Token::Hashtag(name), 1 + name.len()));
    }

    let host = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"))?;
    if !host.starts_with(|first: char| first.is_alphanumeric() || first == '[') {
        return None;
    }

    // Leave out trailing punctuation, which belongs to the sentence and not to the URL.
    let word = take_while(text, |next| !next.is_whitespace() && !"<>\"".contains(next));
    let has_parenthesis = word.contains('(');
    let url =
        word.trim_end_matches(|last| ".,!?;:'".contains(last) || (last == ')' && !has_parenthesis));
    Some((Token::Url(url), url.len()))
}

fn take_while(text: &str, is_part: impl Fn(char) -> bool) -> &str {
    &text[..text.find(|next| !is_part(next)).unwrap_or(text.len())]
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}
