mod feistel;

use voussoir_core::ConfigError;

use crate::{Base62, CodeError};
use feistel::Feistel;

/// A codec that turns the numbers of a counter into short codes in random order.
///
/// Each number below the [`capacity`](Self::capacity) has exactly one code of the given length, so
/// codes never collide and need no lookup. The codes are **not secret**: the mixing is not
/// encryption, and anybody can find valid codes by guessing.
///
/// Codes depend only on length and key. They never change between versions of this
/// crate. They are case-sensitive, so store the number, or [compare them by their bytes](Base62).
///
/// ```
/// # mod voussoir { pub use voussoir_idgen as idgen; }
/// use voussoir::idgen::ShortCode;
///
/// let codes = ShortCode::new(7, 0x5EED_0F_A_5409_7E4E4)?;
/// assert_eq!(codes.capacity(), 3_521_614_606_208);
/// let first = codes.encode(1)?;
/// let second = codes.encode(2)?;
/// assert_eq!((first.len(), second.len()), (7, 7));
/// assert_eq!(codes.decode(first), Ok(1));
/// assert_eq!(codes.decode(second), Ok(2));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[must_use]
pub struct ShortCode {
    length: usize,
    feistel: Feistel,
}

impl ShortCode {
    /// Creates a codec for codes of `length` digits and letters. `key` determines their order.
    ///
    /// # Errors
    ///
    /// Returns an error if the length is not 1 to 10.
    pub fn new(length: u32, key: u128) -> Result<Self, ConfigError> {
        if !(1..=10).contains(&length) {
            return Err(ConfigError::new("length", length, "1 to 10 characters"));
        }
        // The capacity is at most 62^10, which is less than 2^60.
        Ok(Self { length: length as usize, feistel: Feistel::new(62_u64.pow(length), key) })
    }

    /// Returns how many codes there are.
    pub const fn capacity(&self) -> u64 {
        self.feistel.capacity()
    }

    /// Returns the code of a number.
    ///
    /// # Errors
    ///
    /// Returns an error if the number is not below the [`capacity`](Self::capacity).
    pub fn encode(&self, number: u64) -> Result<String, CodeError> {
        CodeError::check_range(number.into(), self.capacity() - 1)?;
        Ok(Base62::write(self.feistel.mix(number), self.length))
    }

    /// Returns the number of a code.
    ///
    /// # Errors
    ///
    /// Returns an error if the text has another length or alphabet.
    pub fn decode(&self, code: impl AsRef<[u8]>) -> Result<u64, CodeError> {
        Base62::read(code.as_ref(), self.length, self.length).map(|mixed| self.feistel.unmix(mixed))
    }
}
