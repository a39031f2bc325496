//! Converts result rows to Rust types.

use std::fmt;

use sqlx::any::{AnyRow, AnyTypeInfoKind as Kind};
use sqlx::{ColumnIndex, Row as _, ValueRef};

use super::{DbError, FromSql, Value};

/// One row of a result.
pub struct Row(pub(super) AnyRow);

impl Row {
    /// Returns the value of the column with this name.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no such column, or if its value is not a `T`.
    pub fn get<T: FromSql>(&self, column: &str) -> Result<T, DbError> {
        self.decode(column)
    }

    fn decode<T: FromSql>(
        &self,
        column: impl ColumnIndex<AnyRow> + fmt::Display,
    ) -> Result<T, DbError> {
        T::from_sql(self.value(column.index(&self.0)?)?).map_err(|error| match error {
            DbError::Invalid(cause) => DbError::invalid(format!("column `{column}`: {cause}")),
            other => other,
        })
    }

    fn value(&self, index: usize) -> sqlx::Result<Value> {
        let row = &self.0;
        Ok(match row.try_get_raw(index)?.type_info().kind() {
            Kind::Null => Value::Null,
            // A comparison returns a `boolean` in PostgreSQL, but 0 or 1 in SQLite. Convert it to
            // an integer, so that both look the same.
            Kind::Bool => Value::Integer(row.try_get::<bool, _>(index)?.into()),
            Kind::SmallInt | Kind::Integer | Kind::BigInt => Value::Integer(row.try_get(index)?),
            Kind::Real => Value::Real(row.try_get::<f32, _>(index)?.into()),
            Kind::Double => Value::Real(row.try_get(index)?),
            Kind::Text => Value::Text(row.try_get(index)?),
            Kind::Blob => Value::Bytes(row.try_get(index)?),
        })
    }
}

impl fmt::Debug for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Row").field("columns", &self.0.columns()).finish_non_exhaustive()
    }
}

/// A type that can be read from a row: a single value, a tuple (by position), or a struct with
/// [`from_row!`](super::from_row).
pub trait FromRow: Sized {
    /// Converts a row.
    ///
    /// # Errors
    ///
    /// Returns an error if a column is missing or has a different type.
    fn from_row(row: &Row) -> Result<Self, DbError>;
}

/// Implements [`FromRow`](crate::db::FromRow) for a struct. Each field is read from the column of
/// the same name. Leaving a field out of the list is a compile error.
///
/// ```
/// struct User {
///     name: String,
///     followers: u64,
/// }
/// common::db::from_row!(User { name, followers });
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! __db_from_row {
    ($name:ident { $($field:ident),+ $(,)? }) => {
        impl $crate::db::FromRow for $name {
            fn from_row(row: &$crate::db::Row) -> ::std::result::Result<Self, $crate::db::DbError> {
                Ok(Self { $($field: row.get(stringify!($field))?),+ })
            }
        }
    };
}

impl<T: FromSql> FromRow for T {
    fn from_row(row: &Row) -> Result<Self, DbError> {
        row.decode(0)
    }
}

/// Calls the macro `$implement` once for each tuple size, and passes it the type parameter and the
/// index of each field.
macro_rules! for_tuples {
    ($implement:ident) => {
        $implement!(A 0);
        $implement!(A 0, B 1);
        $implement!(A 0, B 1, C 2);
        $implement!(A 0, B 1, C 2, D 3);
        $implement!(A 0, B 1, C 2, D 3, E 4);
        $implement!(A 0, B 1, C 2, D 3, E 4, F 5);
        $implement!(A 0, B 1, C 2, D 3, E 4, F 5, G 6);
        $implement!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7);
        $implement!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7, I 8);
        $implement!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7, I 8, J 9);
        $implement!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7, I 8, J 9, K 10);
        $implement!(A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7, I 8, J 9, K 10, L 11);
    };
}
pub(super) use for_tuples;

macro_rules! tuple_from_row {
    ($($field:ident $position:tt),+) => {
        impl<$($field: FromSql),+> FromRow for ($($field,)+) {
            fn from_row(row: &Row) -> Result<Self, DbError> {
                Ok(($(row.decode::<$field>($position)?,)+))
            }
        }
    };
}

for_tuples!(tuple_from_row);
