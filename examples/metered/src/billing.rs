//! Adds usage to PostgreSQL, so that each charge counts once.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{error::Error, io::stdin};

use serde_json::{Value, json};
use sqlx::error::DatabaseError;
use sqlx::postgres::{PgConnectOptions, PgPool, PgPoolOptions};
use tokio::time::timeout;
use voussoir::cache::write_behind::{BatchError, Store, Write};

/// A customer, and a day since 1970.
pub(crate) type Row = (String, i32);

/// Adds each charge to its row, unless its id has been applied before.
const ADD_ONCE: &str = "
    WITH batch AS (
        SELECT * FROM json_to_recordset($1::json)
        AS (id BIGINT, customer TEXT, day INT, tokens BIGINT)
    ), fresh AS (
        INSERT INTO applied (id) SELECT id FROM batch ORDER BY id
        ON CONFLICT DO NOTHING RETURNING id
    )
    INSERT INTO usage
    SELECT customer, DATE '1970-01-01' + day, tokens FROM batch JOIN fresh USING (id)
    ORDER BY customer, day
    ON CONFLICT (customer, day) DO UPDATE SET tokens = usage.tokens + excluded.tokens";

const LAST_31_DAYS: &str = "
    SELECT customer, array_agg(day - DATE '1970-01-01'), array_agg(tokens) FROM usage
    WHERE day > DATE '1970-01-01' + $1 - 31 GROUP BY customer";

/// A customer, some days, and the tokens of each.
pub(crate) type Bill = (String, Vec<i32>, Vec<i64>);

#[derive(Clone)]
pub(crate) struct Billing(PgPool);

impl Billing {
    pub(crate) fn connect_lazy(url: &str) -> sqlx::Result<Self> {
        let options = url.parse::<PgConnectOptions>()?.options([("lock_timeout", "100ms")]);
        let pool = PgPoolOptions::new().acquire_timeout(Duration::from_secs(2));
        Ok(Self(pool.connect_lazy_with(options)))
    }

    /// Applies the charges on standard input, and prints the invalid ones again.
    pub(crate) async fn replay(&self) -> sqlx::Result<()> {
        for line in stdin().lines() {
            let line = line?;
            match self.add(format!("[{line}]")).await {
                Err(error) if Self::is_permanent(&error) => println!("{line}"),
                result => result?,
            }
        }
        Ok(())
    }

    pub(crate) async fn last_31_days(&self, today: i32) -> Result<Vec<Bill>, Box<dyn Error>> {
        let query = sqlx::query_as(LAST_31_DAYS).bind(today).fetch_all(&self.0);
        Ok(timeout(Duration::from_secs(10), query).await??)
    }

    async fn add(&self, charges: String) -> sqlx::Result<()> {
        sqlx::query(ADD_ONCE).bind(charges).execute(&self.0).await.map(drop)
    }
}

impl Store<Row, u64> for Billing {
    type Error = sqlx::Error;

    async fn write_batch(&self, writes: &[Write<Row, u64>]) -> Result<(), BatchError<sqlx::Error>> {
        let charges = writes.iter().map(|write| charge(write.id, &write.key, write.value));
        Ok(self.add(charges.collect::<Value>().to_string()).await?)
    }

    /// Matches invalid data (22), a violated constraint (23), and a value that is too large (54).
    fn is_permanent(error: &sqlx::Error) -> bool {
        let code = error.as_database_error().and_then(DatabaseError::code);
        code.is_some_and(|code| matches!(code.get(..2), Some("22" | "23" | "54")))
    }
}

/// Returns a charge in the form that `replay` reads.
pub(crate) fn charge(id: u64, (customer, day): &Row, tokens: Option<u64>) -> Value {
    json!({ "id": id.cast_signed(), "customer": customer, "day": day, "tokens": tokens })
}

/// Returns the number of days since 1970, in UTC.
pub(crate) fn day(time: SystemTime) -> i32 {
    (time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 86_400) as i32
}
