//! The path templates of `google/api/http.proto`, such as
//! `/v1/{book.name=shelves/*/books/*}:publish`.
//!
//! ```text
//! Template  = "/" Segments [ ":" LITERAL ]
//! Segments  = Segment { "/" Segment }
//! Segment   = "*" | "**" | LITERAL | "{" FieldPath [ "=" Segments ] "}"
//! FieldPath = IDENT { "." IDENT }
//! ```
//!
//! The specification allows `**` only at the end. Some of Google's own APIs have it elsewhere, so
//! we accept one anywhere.

use std::ops::Range;
use std::str::FromStr;

use percent_encoding::percent_decode_str;

/// A path template.
#[derive(Debug)]
pub(super) struct Template {
    segments: Vec<Segment>,
    /// The field path of each variable, and the segments that it captures.
    variables: Vec<(String, Range<usize>)>,
    verb: Option<String>,
}

/// One segment of a template: a literal, `*` (`One`), or `**` (`Many`). The variants are declared
/// in order of precedence.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Segment {
    /// Text that must match exactly. It is stored percent-decoded.
    Literal(Vec<u8>),
    One,
    /// Marks the end of a template in the sort key from [`Template::precedence`]. It sorts `/a`
    /// before `/a/**`, but `/**/a` before `/**`.
    End,
    Many,
}

impl Template {
    /// Returns the field path of each variable, such as `book.name` for `{book.name=shelves/*}`.
    pub(super) fn variables(&self) -> impl Iterator<Item = &str> {
        self.variables.iter().map(|(field, _)| field.as_str())
    }

    pub(super) fn has_verb(&self) -> bool {
        self.verb.is_some()
    }

    /// Returns the decoded value of each variable, or `None` if the path does not match.
    pub(super) fn capture(&self, path: &str) -> Option<Vec<Vec<u8>>> {
        let mut path = path.strip_prefix('/')?;
        if let Some(verb) = &self.verb {
            // Split before decoding, because an encoded colon (`%3A`) is part of the last segment,
            // and does not start a verb.
            let (rest, given) = path.rsplit_once(':')?;
            path = percent_decode_str(given).eq(percent_decode_str(verb)).then_some(rest)?;
        }
        let parts: Vec<_> = if path.is_empty() { Vec::new() } else { path.split('/').collect() };

        // Each segment other than `**` matches exactly one part of the path, and `**` matches the
        // `spare` parts that are left. `start` maps a segment's index to the index of its first
        // part.
        let many = self.segments.iter().position(|segment| *segment == Segment::Many);
        let fixed = self.segments.len() - usize::from(many.is_some());
        let spare = parts.len().checked_sub(fixed).filter(|&spare| spare == 0 || many.is_some())?;
        let start =
            |index| if many.is_some_and(|at| index > at) { index + spare - 1 } else { index };

        let matches = self.segments.iter().enumerate().all(|(index, segment)| match segment {
            Segment::Literal(text) => {
                percent_decode_str(parts[start(index)]).eq(text.iter().copied())
            }
            Segment::One => !parts[start(index)].is_empty(),
            Segment::End | Segment::Many => true,
        });
        if !matches {
            return None;
        }

        let values = self.variables.iter().map(|(_, range)| {
            let value = parts[start(range.start)..start(range.end)].join("/");
            if range.len() == 1 && many != Some(range.start) {
                percent_decode_str(&value).collect()
            } else {
                decode_except_slashes(&value)
            }
        });
        Some(values.collect())
    }

    /// Returns a key that sorts the more specific of two templates first. Templates with equal keys
    /// match the same paths.
    ///
    /// Templates with a `:verb` come first, because another template's `*` would match the verb
    /// too. Then segments are compared from the left: a literal comes before `*`, and `*` before
    /// `**`.
    pub(super) fn precedence(&self) -> impl Ord + use<'_> {
        let segments: Vec<_> = self.segments.iter().chain([&Segment::End]).collect();
        (self.verb.is_none(), segments, &self.verb)
    }

    /// Parses a variable, given as the text between its braces, and appends it to the template.
    fn push_variable(&mut self, variable: &str) -> Result<(), String> {
        let (field, segments) = variable.split_once('=').unwrap_or((variable, "*"));
        if self.variables().any(|other| other == field) {
            return Err(format!("the variable `{field}` occurs twice"));
        }

        let start = self.segments.len();
        segments.split('/').try_for_each(|segment| self.push_segment(segment))?;
        self.variables.push((field.to_owned(), start..self.segments.len()));
        Ok(())
    }

    fn push_segment(&mut self, text: &str) -> Result<(), String> {
        let segment = match text {
            "*" => Segment::One,
            "**" if self.segments.contains(&Segment::Many) => {
                return Err("`**` occurs twice".into());
            }
            "**" => Segment::Many,
            _ => Segment::Literal(percent_decode_str(literal(text)?).collect()),
        };
        self.segments.push(segment);
        Ok(())
    }
}

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut template = Self { segments: Vec::new(), variables: Vec::new(), verb: None };
        let mut rest = text;
        if !rest.starts_with('/') {
            return Err("expected `/` at the start".into());
        }

        if let Some((path, verb)) = rest.rsplit_once(':').filter(|it| !it.1.contains(['/', '}'])) {
            template.verb = Some(literal(verb)?.to_owned());
            rest = path;
        }
        if rest == "/" {
            return Ok(template);
        }

        while let Some(next) = rest.strip_prefix('/') {
            if let Some(variable) = next.strip_prefix('{') {
                let (variable, after) = variable.split_once('}').ok_or("expected `}`")?;
                template.push_variable(variable)?;
                rest = after;
            } else {
                let (segment, after) = next.split_at(next.find('/').unwrap_or(next.len()));
                template.push_segment(segment)?;
                rest = after;
            }
        }
        if rest.is_empty() { Ok(template) } else { Err(format!("expected `/` before `{rest}`")) }
    }
}

fn literal(text: &str) -> Result<&str, String> {
    if text.is_empty() || text.contains(['{', '}', '*', '?', '#', ' ']) {
        return Err(format!(
            "invalid segment `{text}`: expected a word, `*`, `**`, or `{{field}}`"
        ));
    }
    Ok(text)
}

/// Percent-decodes everything except `%2F`, so that a server can tell an encoded slash from the
/// slashes between segments.
fn decode_except_slashes(text: &str) -> Vec<u8> {
    percent_decode_str(&text.replace("%2F", "%252F").replace("%2f", "%252f")).collect()
}

#[cfg(test)]
mod tests;
