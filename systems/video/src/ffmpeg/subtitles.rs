//! Turns the subtitles that ffmpeg writes into valid `WebVTT`.
//!
//! ffmpeg copies a cue's text without escaping it. Browsers would then drop everything after a `<`,
//! which begins a tag, and after a `-->` or an empty line, which end the cue.

/// The only tags that ffmpeg writes.
const TAGS: [&str; 6] = ["<b>", "</b>", "<i>", "</i>", "<u>", "</u>"];

const ARROW: &str = "-->";

/// Returns the encoder for a track with this codec. ffmpeg converts all subtitles through ASS, and
/// leaves that format's escape sequences in the text, so a track that needs no conversion is copied.
pub(super) fn encoder(codec: &str) -> &'static str {
    if codec == "webvtt" { "copy" } else { "webvtt" }
}

/// Returns the file to publish, given the one that ffmpeg has made of a track with this codec.
pub(super) fn repair(file: &str, codec: &str) -> String {
    match codec {
        "webvtt" => file.to_owned(),
        "ass" | "ssa" => {
            escape(&file.replace(r"\h", "\u{a0}").replace(r"\{", "{").replace(r"\}", "}"))
        }
        _ => escape(file),
    }
}

/// Returns ffmpeg's file with the text of each cue escaped.
fn escape(file: &str) -> String {
    let mut escaped = String::with_capacity(file.len());
    let mut follows_empty_line = false;

    for line in file.lines().flat_map(|line| line.split('\r')) {
        if follows_empty_line && is_timing(line) {
            escaped.extend(["\n", line, "\n"]);
        } else if !line.is_empty() {
            escaped.extend([&escape_text(line), "\n"]);
        }
        follows_empty_line = line.is_empty();
    }
    escaped
}

/// Returns whether a line looks like `00:01.000 --> 01:00:02.500`.
fn is_timing(line: &str) -> bool {
    let is_time = |time: &str| {
        let digits = time.replace(|it: char| it.is_ascii_digit(), "0");
        digits.trim_start_matches(['0', ':']) == ".000" && digits.ends_with("00:00.000")
    };
    line.split_once(" --> ").is_some_and(|(start, end)| is_time(start) && is_time(end))
}

fn escape_text(line: &str) -> String {
    let mut escaped = String::with_capacity(line.len());
    for (at, character) in line.char_indices() {
        let rest = &line[at..];
        match character {
            '<' if !TAGS.iter().any(|tag| rest.starts_with(tag)) => escaped.push_str("&lt;"),
            '>' if line[..=at].ends_with(ARROW) => escaped.push_str("&gt;"),
            '&' if !begins_with_reference(rest) => escaped.push_str("&amp;"),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Returns whether the text begins with a character reference such as `&quot;` or `&#39;`. ffmpeg
/// passes most of them on from the uploaded subtitles, so the browser has to decode them. Any other
/// `&` needs escaping, or browsers would show `a=1&times=2` as `a=1×=2`.
fn begins_with_reference(text: &str) -> bool {
    let name = text.trim_prefix('&').trim_prefix('#');
    name.trim_start_matches(|it: char| it.is_ascii_alphanumeric()).starts_with(';')
}
