//! Redis's glob patterns: `*`, `?`, `[abc]`, `[^a-c]`, and `\` before a special character. We do
//! not use a glob library, because those usually follow the rules for file names, and match strings
//! instead of bytes.

/// Returns whether the whole key matches the pattern.
pub(super) fn matches(mut pattern: &[u8], mut key: &[u8]) -> bool {
    // `retry` is where to resume after a mismatch. Only the most recent `*` ever has to backtrack,
    // so no pattern takes exponential time.
    let mut retry = None;
    while let [byte, later @ ..] = key {
        if let [b'*', rest @ ..] = pattern {
            (pattern, retry) = (rest, Some((pattern, later)));
        } else if let Some(next) = take(pattern, *byte).map(|rest| (rest, later)).or(retry) {
            (pattern, key) = next;
        } else {
            return false;
        }
    }
    pattern.iter().all(|byte| *byte == b'*')
}

/// If the pattern's first element (such as `a`, `?`, or `[a-c]`) matches `byte`, returns the
/// pattern without that element.
fn take(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (mut class, wanted) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => return Some(rest),
        [b'[', b'^', rest @ ..] => (rest, false),
        [b'[', rest @ ..] => (rest, true),
        [b'\\', one, rest @ ..] | [one, rest @ ..] => return (*one == byte).then_some(rest),
    };

    let mut found = false;
    loop {
        let (from, to, rest) = match class {
            [b']', rest @ ..] | rest @ [] => return (found == wanted).then_some(rest),
            [from, b'-', to, rest @ ..] if *from != b'\\' => (from.min(to), from.max(to), rest),
            [b'\\', one, rest @ ..] | [one, rest @ ..] => (one, one, rest),
        };
        found |= (*from..=*to).contains(&byte);
        class = rest;
    }
}
