//! A short code is a number from a shared counter, scrambled with a secret permutation.
//!
//! Random codes or hashes of the URL collide more often as the table fills. A plain counter never
//! collides, but all nodes would contend for the counter's database row, and anybody could
//! enumerate the links. So each node reserves a range of numbers with one write, and a keyed
//! permutation turns each number into a code. A crash only skips the rest of a range.
//!
//! Restoring a backup sets the counter back, so with the same secret, new links would get the codes
//! of the lost links. A restore therefore starts a new *epoch* of the database, and each epoch has
//! its own secret. Codes of different epochs can collide by chance, so `links` skips a code that is
//! taken.

use common::Error;
use common::db::{Db, DbError};
use voussoir::idgen::{RangeAllocator, ShortCode};

use crate::db;

/// The length of a code, unless a client asks for another one. 62^7 codes last for 96 years at 100
/// million per day.
pub(crate) const LENGTH: u32 = 7;

pub(crate) struct Codes {
    numbers: RangeAllocator<DbError>,
    /// The key of the permutation that turns a counter value into a code. All nodes use the same
    /// key.
    secret: u128,
}

impl Codes {
    pub(crate) async fn open(db: Db) -> Result<Self, Error> {
        let mut random = [0; 16];
        getrandom::fill(&mut random)?;
        let secret = db::codes::secret(&db, &u128::from_le_bytes(random).to_string()).await?;

        let reserve = move |count| db::codes::reserve(db.clone(), count);
        Ok(Self { numbers: RangeAllocator::builder(reserve).build()?, secret: secret.parse()? })
    }

    /// Returns the next code of the given length. With a very short length, codes repeat once the
    /// counter exceeds the number of possible codes.
    pub(crate) async fn next(&self, length: u32) -> Result<String, Error> {
        let permutation = ShortCode::new(length, self.secret)?;
        let number = self.numbers.next().await?;
        Ok(permutation.encode(number % permutation.capacity())?)
    }
}
