//! Statements with named parameters, before they are translated for one database.

use super::row::for_tuples;
use super::{DbError, ToSql, Type, Value};

/// Creates a statement with named parameters.
///
/// As in `format!`, a parameter is `name = value`, or only `name` if a variable has that name.
/// Values are borrowed. The text is a `&'static str`, which prevents SQL injection.
///
/// ```
/// # use common::db::sql;
/// let author = "ada";
/// let select =
///     sql!("select id from posts where author = :author limit :limit", author, limit = 20);
/// ```
///
/// # Portable SQL
///
/// Write the SQL that both databases have in common. These forms are translated if they are in
/// lowercase:
///
/// | Form | Meaning |
/// |---|---|
/// | `x in :ids`, `x not in :ids` | compares with a [`list`](crate::db::list) of any length |
/// | `values :rows` | any number of [`rows`](crate::db::rows), in an `insert` or in `with new(a, b) as (values :rows)` |
/// | `now_ms()` | the Unix time in milliseconds, by the database's clock |
/// | `for update`, `for update skip locked`, `for share` | locks rows; SQLite has only one writer anyway |
/// | `x in array(select …)` | like `x in (select …)`, but runs the subquery only once, which matters if it has both a `limit` and a lock |
/// | `greatest`, `least`, `strpos` | as in PostgreSQL, for arguments that are not `null` |
///
/// Write `cast(sum(x) as bigint)`, because a sum has a different type in PostgreSQL.
#[doc(hidden)]
#[macro_export]
macro_rules! __db_sql {
    (@value $name:ident) => { $name };
    (@value $name:ident $value:expr) => { $value };
    ($text:expr $(, $name:ident $(= $value:expr)?)* $(,)?) => {
        $crate::db::Sql::new($text)
            $(.bind(stringify!($name), &$crate::db::sql!(@value $name $($value)?)))*
    };
}

/// A statement with its parameters. Create it with [`sql!`](super::sql).
#[derive(Clone, Debug)]
#[must_use = "a statement does nothing until a `Db` or a `Tx` runs it"]
pub struct Sql {
    pub(super) fragments: Vec<Fragment>,
}

/// A part of a statement. Each part has its own namespace for parameters.
#[derive(Clone, Debug)]
pub(super) struct Fragment {
    pub(super) sqlite: &'static str,
    pub(super) postgres: &'static str,
    pub(super) parameters: Vec<(&'static str, Parameter)>,
}

impl Sql {
    /// Creates a statement without parameters.
    pub fn new(text: &'static str) -> Self {
        Self::per_dialect(text, text)
    }

    /// Creates a statement with separate SQL for each database. Use this only for SQL that has no
    /// portable form.
    pub fn per_dialect(sqlite: &'static str, postgres: &'static str) -> Self {
        Self { fragments: vec![Fragment { sqlite, postgres, parameters: Vec::new() }] }
    }

    /// Sets the parameter `:name` in the last part of the statement (`push` adds parts). If the
    /// value is invalid, the statement fails when it runs.
    pub fn bind(mut self, name: &'static str, value: &(impl ToParameter + ?Sized)) -> Self {
        if let Some(fragment) = self.fragments.last_mut() {
            fragment.parameters.push((name, value.to_parameter()));
        }
        self
    }

    /// Appends a space and another part, such as an optional condition. Each part has its own
    /// parameters.
    ///
    /// ```
    /// # use common::db::sql;
    /// # let before = Some(7);
    /// let mut select = sql!("select id from posts where author = :author", author = "ada");
    /// if let Some(before) = before {
    ///     select.push(sql!("and id < :before", before));
    /// }
    /// ```
    pub fn push(&mut self, part: Self) {
        self.fragments.extend(part.fragments);
    }

    /// Joins two writes, so that they take one round trip. PostgreSQL runs them as one statement.
    /// SQLite runs them as two, so the caller must use a transaction to make them atomic.
    pub(super) fn both(first: Self, second: Self) -> Self {
        let mut both = Self::per_dialect("", "with first_write as (");
        both.push(first);
        both.push(Self::per_dialect(";", "), second_write as ("));
        both.push(second);
        both.push(Self::per_dialect("", ") select 1"));
        both
    }
}

/// A value, a [`list`], or [`rows`].
#[derive(Clone, Debug)]
pub struct Parameter(pub(super) Result<Shape, DbError>);

#[derive(Clone, Debug)]
pub(super) enum Shape {
    One(Type, Value),
    List(Type, Vec<Value>),
    Rows(&'static [Type], Vec<Vec<Value>>),
}

/// Turns values into one parameter, for `x in :name`.
pub fn list<T: ToSql>(values: impl IntoIterator<Item = T>) -> Parameter {
    let values: Result<_, _> = values.into_iter().map(|value| value.to_sql()).collect();
    Parameter(values.map(|values| Shape::List(T::TYPE, values)))
}

/// Turns tuples into one parameter, for `values :name`. The statement's text is the same for any
/// number of rows.
pub fn rows<T: ToRow>(rows: impl IntoIterator<Item = T>) -> Parameter {
    let rows: Result<_, _> = rows.into_iter().map(|row| row.to_row()).collect();
    Parameter(rows.map(|rows| Shape::Rows(T::TYPES, rows)))
}

/// A type that can be a parameter. This includes every [`ToSql`] type, and the results of [`list`]
/// and [`rows`].
pub trait ToParameter {
    /// Copies the value into a `Parameter`.
    fn to_parameter(&self) -> Parameter;
}

impl<T: ToSql + ?Sized> ToParameter for T {
    fn to_parameter(&self) -> Parameter {
        Parameter(self.to_sql().map(|value| Shape::One(T::TYPE, value)))
    }
}

impl ToParameter for Parameter {
    fn to_parameter(&self) -> Parameter {
        self.clone()
    }
}

/// A tuple of up to 12 values that can be passed to [`rows`] as one row.
pub trait ToRow {
    /// The types of the columns.
    const TYPES: &'static [Type];

    /// Returns one value for each column.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`ToSql::to_sql`].
    fn to_row(&self) -> Result<Vec<Value>, DbError>;
}

impl<T: ToRow> ToRow for &T {
    const TYPES: &'static [Type] = T::TYPES;

    fn to_row(&self) -> Result<Vec<Value>, DbError> {
        T::to_row(self)
    }
}

macro_rules! tuple_to_row {
    ($($field:ident $position:tt),+) => {
        impl<$($field: ToSql),+> ToRow for ($($field,)+) {
            const TYPES: &'static [Type] = &[$($field::TYPE),+];

            fn to_row(&self) -> Result<Vec<Value>, DbError> {
                Ok(vec![$(self.$position.to_sql()?),+])
            }
        }
    };
}

for_tuples!(tuple_to_row);
