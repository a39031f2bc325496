//! New codes: the numbers of a shared counter, in a secret order.

use std::ops::Range;

use common::Error;
use common::store::{Store, StoreError};
use sqlx::Row;
use voussoir::idgen::{RangeAllocator, ShortCode};

/// The length of a code, unless a client asks for another one.
pub(crate) const LENGTH: u32 = 7;

pub(crate) struct Codes {
    numbers: RangeAllocator<StoreError>,
    key: u128,
}

impl Codes {
    /// Reads the secret of the order. The first node creates it.
    pub(crate) async fn open(store: Store) -> Result<Self, Error> {
        let random = u128::from(getrandom::u64()?) << 64 | u128::from(getrandom::u64()?);
        let insert = "insert into secrets(name, value) values ('codes', $1) on conflict do nothing";
        store.execute(sqlx::query(insert).bind(random.to_string())).await?;
        let select = sqlx::query_scalar("select value from secrets where name = 'codes'");
        let key: String = select.fetch_one(store.pool()).await?;
        let numbers = RangeAllocator::builder(move |n| reserve(store.clone(), n)).build()?;
        Ok(Self { numbers, key: key.parse()? })
    }

    /// Returns the next code. Very short codes repeat when the counter has passed all of them.
    pub(crate) async fn next(&self, length: u32) -> Result<String, Error> {
        let codes = ShortCode::new(length, self.key)?;
        Ok(codes.encode(self.numbers.next().await? % codes.capacity())?)
    }
}

/// Reserves the next `n` numbers.
async fn reserve(store: Store, n: u64) -> Result<Range<u64>, StoreError> {
    let n = i64::try_from(n).unwrap_or(i64::MAX);
    let reserve = "insert into ranges(name, next) values ('urls', $1) on conflict(name) \
                   do update set next = ranges.next + $1 returning next";
    let row = store.fetch(sqlx::query(reserve).bind(n)).await?;
    let next: i64 = row.ok_or(sqlx::Error::RowNotFound)?.try_get(0)?;
    Ok(next.saturating_sub(n).cast_unsigned()..next.cast_unsigned())
}
