//! The stored form of a string: its folded key, followed by a separator and the displayed form if
//! that differs. So all forms of a key are neighbors, and sort by key first.

use std::borrow::Cow;
use std::string::FromUtf8Error;

use crate::error::{BuildError, MAX_LEN};
use crate::fold::{Fold, SEPARATOR};

/// No stored form is longer. The longest ones are in a `SearchBox`, and have the key of a name, the
/// key of its keywords, and the much shorter name.
pub(crate) const LONGEST: usize = 3 * MAX_LEN;

/// Separates the name in a row of a `SearchBox` from the row's id. No name can imitate this byte,
/// because it does not occur in UTF-8.
pub(crate) const END_OF_NAME: u8 = 0xff;

pub(crate) fn stored(fold: Fold, text: &str) -> Result<Cow<'_, [u8]>, BuildError> {
    if fold == Fold::NONE {
        return check_len(text).map(|()| text.as_bytes().into());
    }

    let mut stored = Vec::new();
    append(fold, text, &mut String::new(), &mut stored)?;
    Ok(stored.into())
}

/// Appends the stored form of `text`. `folded` is a scratch buffer.
pub(crate) fn append(
    fold: Fold,
    text: &str,
    folded: &mut String,
    to: &mut Vec<u8>,
) -> Result<(), BuildError> {
    check_len(text)?;
    if fold == Fold::NONE {
        to.extend(text.as_bytes());
        return Ok(());
    }

    fold.fold_into(text, folded);
    check_len(folded)?;
    join(folded, text, to);
    Ok(())
}

/// Returns a stored form with the key that this program's Unicode data gives its string.
///
/// The new key can be longer than the old one. It is cut off at [`MAX_LEN`], because refusing one
/// string would make all the others unreadable.
pub(crate) fn refolded(fold: Fold, stored: &[u8]) -> Result<Vec<u8>, BuildError> {
    let text = String::from_utf8_lossy(split(fold, stored).1);
    check_len(&text)?;

    let mut refolded = Vec::new();
    join(cut(&fold.fold(&text), MAX_LEN), &text, &mut refolded);
    Ok(refolded)
}

fn join(key: &str, text: &str, to: &mut Vec<u8>) {
    to.extend(key.as_bytes());
    if key != text {
        to.push(SEPARATOR as u8);
        to.extend(text.as_bytes());
    }
}

pub(crate) fn cut(text: &str, len: usize) -> &str {
    &text[..text.floor_char_boundary(len)]
}

fn check_len(text: &str) -> Result<(), BuildError> {
    let len = text.len();
    if len > MAX_LEN { Err(BuildError::TooLong { len }) } else { Ok(()) }
}

#[inline]
pub(crate) fn split(fold: Fold, stored: &[u8]) -> (&[u8], &[u8]) {
    if fold != Fold::NONE
        && let Some(at) = stored.iter().position(|&byte| byte == SEPARATOR as u8)
    {
        return (&stored[..at], &stored[at + 1..]);
    }
    (stored, stored)
}

/// Converts stored bytes to a string. They are valid UTF-8 unless the index is damaged.
#[inline]
pub(crate) fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_else(FromUtf8Error::into_utf8_lossy)
}
