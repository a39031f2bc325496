mod feistel;

use voussoir_core::ConfigError;

use crate::{Base62, CodeError};
use feistel::Feistel;

/// A codec that turns sequential numbers into short, random-looking codes for URLs.
///
/// Each number below the [`capacity`](Self::capacity) has a code of its own, so you never have to
/// check for collisions, and can decode a code without a lookup. The codes are not secret: they are
/// shuffled rather than encrypted, and anybody can find valid codes by guessing.
///
/// A code depends only on the number, the length, and the key, in every version of this crate.
/// Codes are case-sensitive, so store the number in your database rather than the code, or make the
/// database [compare codes byte by byte](Base62).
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
    /// Creates a codec for codes of `length` digits and letters. `key` determines how the codes are
    /// shuffled.
    ///
    /// # Errors
    ///
    /// Returns an error if the length is not 1 to 10.
    pub fn new(length: u32, key: u128) -> Result<Self, ConfigError> {
        if !(1..=10).contains(&length) {
            return Err(ConfigError::new("length", length, "1 to 10 characters"));
        }
        // `pow` cannot overflow: the capacity is at most 62^10, which is less than 2^60.
        Ok(Self { length: length as usize, feistel: Feistel::new(62_u64.pow(length), key) })
    }

    /// Returns the number of possible codes: 62 to the power of the length.
    pub const fn capacity(&self) -> u64 {
        self.feistel.capacity()
    }

    /// Returns the code for `number`.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_idgen as idgen; }
    /// use voussoir::idgen::ShortCode;
    ///
    /// let codes = ShortCode::new(2, 0x5EED)?; // 62 × 62 = 3,844 codes
    /// assert_eq!(codes.encode(3_843)?.len(), 2);
    /// assert!(codes.encode(3_844).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if the number is not below the [`capacity`](Self::capacity).
    pub fn encode(&self, number: u64) -> Result<String, CodeError> {
        CodeError::check_range(number.into(), self.capacity() - 1)?;
        Ok(Base62::write(self.feistel.mix(number), self.length))
    }

    /// Returns the number that `code` stands for.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_idgen as idgen; }
    /// use voussoir::idgen::ShortCode;
    ///
    /// let codes = ShortCode::new(7, 0x5EED)?;
    /// assert_eq!(codes.decode(codes.encode(125)?)?, 125);
    /// assert!(codes.decode("guessed").is_ok()); // so check that the number is in use
    /// assert!(codes.decode("no code").is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if the code has the wrong length, or contains anything other than ASCII
    /// digits and letters.
    pub fn decode(&self, code: impl AsRef<[u8]>) -> Result<u64, CodeError> {
        Base62::read(code.as_ref(), self.length, self.length).map(|mixed| self.feistel.unmix(mixed))
    }
}
