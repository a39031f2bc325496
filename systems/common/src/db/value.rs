//! Converts between Rust types and column values.

use std::any::type_name;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::DbError;
use crate::client::Client;

/// The types of columns that both databases have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// `bigint`
    Integer,
    /// `double precision`
    Real,
    /// `text`
    Text,
    /// `bytea`
    Bytes,
}

/// The value of a column or a parameter.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// `null`
    Null,
    /// A `bigint`.
    Integer(i64),
    /// A `double precision`.
    Real(f64),
    /// A `text`.
    Text(String),
    /// A `bytea`.
    Bytes(Vec<u8>),
}

impl Value {
    /// Returns the error for a value of the wrong type. The message omits the value itself, which
    /// may be private.
    fn unexpected(&self, expected: Type) -> DbError {
        let found = match self {
            Self::Null => "Null",
            Self::Integer(_) => "Integer",
            Self::Real(_) => "Real",
            Self::Text(_) => "Text",
            Self::Bytes(_) => "Bytes",
        };
        DbError::invalid(format!("found {found}, expected {expected:?}"))
    }
}

/// A type that can be stored in a column.
///
/// | Rust | Column |
/// |---|---|
/// | integers, `bool` (0 or 1), `Duration` (milliseconds), [`id!`](super::id) | `bigint` |
/// | `f64` | `double precision` |
/// | strings, [`Client`], [`Json`], [`text_enum!`](super::text_enum) | `text` |
/// | `[u8]`, `[u8; N]`, `Vec<u8>` | `bytea` |
/// | `Option<T>`, [`newtype!`](super::newtype) | that of the inner type |
pub trait ToSql {
    /// The type of the column. PostgreSQL needs it even for `null` and for an empty list.
    const TYPE: Type;

    /// Returns the value to store.
    ///
    /// # Errors
    ///
    /// Returns an error if the column cannot hold the value, such as a `u64` above `i64::MAX`.
    fn to_sql(&self) -> Result<Value, DbError>;
}

/// A type that can be read from a column. [`ToSql`] lists the types.
pub trait FromSql: Sized {
    /// Converts a stored value.
    ///
    /// # Errors
    ///
    /// Returns an error if the value has a different type, or is out of range.
    fn from_sql(value: Value) -> Result<Self, DbError>;
}

/// Stores a value as JSON in a `text` column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Json<T>(pub T);

/// Defines the id of a table as a newtype, so that ids of different tables cannot be mixed up.
///
/// The id is a `struct Name(pub i64)`. It is `Copy`, ordered, and hashable, and it is a plain
/// number in columns, strings, and JSON.
///
/// ```
/// common::db::id!(
///     /// Names a post.
///     pub PostId
/// );
/// assert_eq!("7".parse(), Ok(PostId(7)));
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! __db_id {
    ($(#[$attribute:meta])* $visibility:vis $name:ident) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $visibility struct $name($visibility i64);

        $crate::db::newtype!($name(i64));

        const _: () = {
            use ::std::{fmt, num::ParseIntError, result::Result, str::FromStr};

            use $crate::db::__private::serde::{Deserialize, Deserializer, Serialize, Serializer};

            impl fmt::Display for $name {
                fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    fmt::Display::fmt(&self.0, f)
                }
            }

            impl FromStr for $name {
                type Err = ParseIntError;

                fn from_str(text: &str) -> Result<Self, ParseIntError> {
                    text.parse().map(Self)
                }
            }

            impl Serialize for $name {
                fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    serializer.serialize_i64(self.0)
                }
            }

            impl<'de> Deserialize<'de> for $name {
                fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    i64::deserialize(deserializer).map(Self)
                }
            }
        };
    };
}

/// Lets a tuple struct with a single field be stored in the same way as that field.
///
/// ```
/// struct Email(String);
/// common::db::newtype!(Email(String));
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! __db_newtype {
    ($name:ident($inner:ty)) => {
        const _: () = {
            use ::std::result::Result;
            use $crate::db;

            impl db::ToSql for $name {
                const TYPE: db::Type = <$inner as db::ToSql>::TYPE;

                fn to_sql(&self) -> Result<db::Value, db::DbError> {
                    db::ToSql::to_sql(&self.0)
                }
            }

            impl db::FromSql for $name {
                fn from_sql(value: db::Value) -> Result<Self, db::DbError> {
                    <$inner as db::FromSql>::from_sql(value).map(Self)
                }
            }
        };
    };
}

/// Stores a fieldless enum in a `text` column. Leaving a variant out of the list is a compile
/// error.
///
/// ```
/// enum State {
///     Queued,
///     Done,
/// }
/// common::db::text_enum!(State { Queued = "queued", Done = "done" });
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! __db_text_enum {
    ($name:ident { $($variant:ident = $text:literal),+ $(,)? }) => {
        const _: () = {
            use ::std::result::Result;
            use $crate::db;

            impl db::ToSql for $name {
                const TYPE: db::Type = db::Type::Text;

                fn to_sql(&self) -> Result<db::Value, db::DbError> {
                    db::ToSql::to_sql(match self {
                        $(Self::$variant => $text,)+
                    })
                }
            }

            impl db::FromSql for $name {
                fn from_sql(value: db::Value) -> Result<Self, db::DbError> {
                    match <String as db::FromSql>::from_sql(value)?.as_str() {
                        $($text => Ok(Self::$variant),)+
                        other => Err(db::DbError::invalid(format!(
                            "found {other:?}, expected one of {:?}",
                            [$($text),+]
                        ))),
                    }
                }
            }
        };
    };
}

macro_rules! integers {
    ($($integer:ty),+) => {$(
        impl ToSql for $integer {
            const TYPE: Type = Type::Integer;

            fn to_sql(&self) -> Result<Value, DbError> {
                convert_integer(*self).map(Value::Integer)
            }
        }

        impl FromSql for $integer {
            fn from_sql(value: Value) -> Result<Self, DbError> {
                match value {
                    Value::Integer(integer) => convert_integer(integer),
                    other => Err(other.unexpected(Type::Integer)),
                }
            }
        }
    )+};
}

integers!(i16, i32, i64, u16, u32, u64, usize);

fn convert_integer<A: Copy + std::fmt::Display, B: TryFrom<A>>(integer: A) -> Result<B, DbError> {
    B::try_from(integer)
        .map_err(|_| DbError::invalid(format!("{integer} is not a valid {}", type_name::<B>())))
}

impl ToSql for bool {
    const TYPE: Type = Type::Integer;

    fn to_sql(&self) -> Result<Value, DbError> {
        i64::from(*self).to_sql()
    }
}

impl FromSql for bool {
    fn from_sql(value: Value) -> Result<Self, DbError> {
        Ok(i64::from_sql(value)? != 0)
    }
}

/// Saturates at 2⁶² ms, so that a statement can add the value to a time without an overflow.
impl ToSql for Duration {
    const TYPE: Type = Type::Integer;

    fn to_sql(&self) -> Result<Value, DbError> {
        convert_integer(self.as_millis().min(1 << 62)).map(Value::Integer)
    }
}

impl FromSql for Duration {
    fn from_sql(value: Value) -> Result<Self, DbError> {
        u64::from_sql(value).map(Self::from_millis)
    }
}

impl ToSql for f64 {
    const TYPE: Type = Type::Real;

    fn to_sql(&self) -> Result<Value, DbError> {
        // Reject values that are not finite, because SQLite would silently store NaN as `null`.
        if !self.is_finite() {
            return Err(DbError::invalid(format!("found {self}, expected a finite number")));
        }
        Ok(Value::Real(*self))
    }
}

impl FromSql for f64 {
    fn from_sql(value: Value) -> Result<Self, DbError> {
        match value {
            Value::Real(real) => Ok(real),
            // Also accept integers, because in SQLite, an expression such as `coalesce(avg(x), 0)`
            // can return either type.
            Value::Integer(integer) => Ok(integer as Self),
            other => Err(other.unexpected(Type::Real)),
        }
    }
}

impl ToSql for str {
    const TYPE: Type = Type::Text;

    fn to_sql(&self) -> Result<Value, DbError> {
        Ok(Value::Text(self.to_owned()))
    }
}

impl ToSql for String {
    const TYPE: Type = Type::Text;

    fn to_sql(&self) -> Result<Value, DbError> {
        self.as_str().to_sql()
    }
}

impl FromSql for String {
    fn from_sql(value: Value) -> Result<Self, DbError> {
        match value {
            Value::Text(text) => Ok(text),
            other => Err(other.unexpected(Type::Text)),
        }
    }
}

impl FromSql for Arc<str> {
    fn from_sql(value: Value) -> Result<Self, DbError> {
        String::from_sql(value).map(Self::from)
    }
}

impl ToSql for Client {
    const TYPE: Type = Type::Text;

    fn to_sql(&self) -> Result<Value, DbError> {
        self.as_str().to_sql()
    }
}

impl FromSql for Client {
    fn from_sql(value: Value) -> Result<Self, DbError> {
        Ok(Self::from_stored(&String::from_sql(value)?))
    }
}

impl<T: Serialize> ToSql for Json<T> {
    const TYPE: Type = Type::Text;

    fn to_sql(&self) -> Result<Value, DbError> {
        serde_json::to_string(&self.0).map(Value::Text).map_err(DbError::invalid)
    }
}

impl<T: DeserializeOwned> FromSql for Json<T> {
    fn from_sql(value: Value) -> Result<Self, DbError> {
        serde_json::from_str(&String::from_sql(value)?).map(Self).map_err(DbError::invalid)
    }
}

impl ToSql for [u8] {
    const TYPE: Type = Type::Bytes;

    fn to_sql(&self) -> Result<Value, DbError> {
        Ok(Value::Bytes(self.to_vec()))
    }
}

impl ToSql for Vec<u8> {
    const TYPE: Type = Type::Bytes;

    fn to_sql(&self) -> Result<Value, DbError> {
        self.as_slice().to_sql()
    }
}

impl FromSql for Vec<u8> {
    fn from_sql(value: Value) -> Result<Self, DbError> {
        match value {
            Value::Bytes(bytes) => Ok(bytes),
            other => Err(other.unexpected(Type::Bytes)),
        }
    }
}

impl<const N: usize> ToSql for [u8; N] {
    const TYPE: Type = Type::Bytes;

    fn to_sql(&self) -> Result<Value, DbError> {
        self.as_slice().to_sql()
    }
}

impl<const N: usize> FromSql for [u8; N] {
    fn from_sql(value: Value) -> Result<Self, DbError> {
        Self::try_from(Vec::from_sql(value)?)
            .map_err(|bytes| DbError::invalid(format!("found {} bytes, expected {N}", bytes.len())))
    }
}

impl<T: ToSql> ToSql for Option<T> {
    const TYPE: Type = T::TYPE;

    fn to_sql(&self) -> Result<Value, DbError> {
        self.as_ref().map_or(Ok(Value::Null), T::to_sql)
    }
}

impl<T: FromSql> FromSql for Option<T> {
    fn from_sql(value: Value) -> Result<Self, DbError> {
        match value {
            Value::Null => Ok(None),
            value => T::from_sql(value).map(Some),
        }
    }
}

impl<T: ToSql + ?Sized> ToSql for &T {
    const TYPE: Type = T::TYPE;

    fn to_sql(&self) -> Result<Value, DbError> {
        T::to_sql(self)
    }
}

impl<T: ToSql + ?Sized> ToSql for Arc<T> {
    const TYPE: Type = T::TYPE;

    fn to_sql(&self) -> Result<Value, DbError> {
        T::to_sql(self)
    }
}
