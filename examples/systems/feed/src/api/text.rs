//! The text of a post: its HTML, and the people that it mentions.

use std::collections::BTreeSet;

use common::accounts::is_name;

/// Converts plain text to HTML with links. No character of the text can become markup.
pub(super) fn html(text: &str) -> String {
    let words = text.split_inclusive(char::is_whitespace).map(|word| {
        if !word.starts_with("https://") && !word.starts_with("http://") {
            return escape(word);
        }
        let url = word.trim_end().trim_end_matches(['.', ',', '!', '?', ';', ':']);
        let (url, rest) = (escape(url), escape(&word[url.len()..]));
        format!(
            r#"<a href="{url}" rel="nofollow noopener noreferrer" target="_blank">{url}</a>{rest}"#
        )
    });
    if text.is_empty() { String::new() } else { format!("<p>{}</p>", words.collect::<String>()) }
}

/// Returns the names in words such as `@ada`. A word such as `@ada@elsewhere` means another person.
pub(super) fn mentions(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !"@_-/".contains(c));
    let names = words.filter_map(|word| word.strip_prefix('@')).map(str::to_ascii_lowercase);
    names.filter(|name| is_name(name)).collect()
}

fn escape(text: &str) -> String {
    let mut html = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => html.push_str("&amp;"),
            '<' => html.push_str("&lt;"),
            '>' => html.push_str("&gt;"),
            '"' => html.push_str("&quot;"),
            '\n' => html.push_str("<br>"),
            '\r' => {}
            other => html.push(other),
        }
    }
    html
}
