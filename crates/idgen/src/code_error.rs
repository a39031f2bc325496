use thiserror::Error;

/// The error for a string or a number that is not a valid id or code.
///
/// ```
/// # mod voussoir { pub use voussoir_idgen as idgen; }
/// use voussoir::idgen::{Base62, SnowflakeId};
///
/// let error = Base62::decode("8M0-X").unwrap_err();
/// assert_eq!(error.to_string(), "invalid character `-` at column 4: expected 0-9, A-Z, a-z");
///
/// let error = SnowflakeId::from_base62("1ptWyK4WgZ").unwrap_err();
/// assert_eq!(error.to_string(), "invalid length 10: expected 11 characters");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CodeError {
    /// The text is too short or too long.
    #[error("invalid length {given}: expected {} characters", lengths(*min, *max))]
    Length {
        /// The length of the text in bytes.
        given: usize,
        /// The length of the shortest valid text.
        min: usize,
        /// The length of the longest valid text.
        max: usize,
    },
    /// The text contains a character that does not belong to the alphabet.
    #[error("invalid character `{}` at column {column}: expected {expected}", found.escape_ascii())]
    Character {
        /// The position of the invalid byte in the text, counting from 1.
        column: usize,
        /// The invalid byte.
        found: u8,
        /// The characters that are allowed.
        expected: &'static str,
    },
    /// The number is written with leading zeros.
    #[error("invalid leading zero: expected the shortest form of the number")]
    LeadingZero,
    /// The number is negative or too large.
    #[error("number {given} out of range: expected 0 to {max}")]
    OutOfRange {
        /// The number.
        given: i128,
        /// The largest valid number.
        max: u64,
    },
}

impl CodeError {
    pub(crate) fn check_range(given: i128, max: u64) -> Result<u64, Self> {
        u64::try_from(given)
            .ok()
            .filter(|&number| number <= max)
            .ok_or(Self::OutOfRange { given, max })
    }

    pub(crate) const fn check_length(given: usize, min: usize, max: usize) -> Result<(), Self> {
        if given < min || given > max {
            return Err(Self::Length { given, min, max });
        }
        Ok(())
    }
}

fn lengths(min: usize, max: usize) -> String {
    if min == max { min.to_string() } else { format!("{min} to {max}") }
}
