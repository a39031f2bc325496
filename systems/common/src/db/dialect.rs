//! Translates portable SQL into the dialect of SQLite or PostgreSQL. The translation replaces
//! tokens, and never looks inside strings or comments.

use std::fmt::Write;

use super::connection::{Argument, Arguments, Statement};
use super::statement::{Parameter, Shape};
use super::{DbError, Sql, Type, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    Sqlite,
    Postgres,
}

impl Dialect {
    /// Returns the expression for the Unix time in milliseconds.
    pub(crate) fn now(self) -> &'static str {
        self.pick(
            "cast(round(unixepoch('subsec') * 1000) as bigint)",
            "cast(extract(epoch from statement_timestamp()) * 1000 as bigint)",
        )
    }

    pub(crate) fn pick<T>(self, sqlite: T, postgres: T) -> T {
        match self {
            Self::Sqlite => sqlite,
            Self::Postgres => postgres,
        }
    }

    pub(super) fn translate(self, sql: Sql) -> Result<Statement, DbError> {
        let mut translation = Translation {
            dialect: self,
            text: String::new(),
            arguments: Vec::new(),
            closers: Vec::new(),
        };

        for fragment in sql.fragments {
            let mut slots = Vec::new();
            for (name, Parameter(shape)) in fragment.parameters {
                slots.push(Slot { name, shape: shape?, sql: None });
            }
            translation.append(self.pick(fragment.sqlite, fragment.postgres), &mut slots)?;
        }

        Ok(Statement::new(translation.text, Arguments::Typed(translation.arguments)))
    }
}

struct Translation {
    dialect: Dialect,
    text: String,
    arguments: Vec<Argument>,
    /// For each open parenthesis, the SQL that will replace its `)`. For example, PostgreSQL's
    /// `= any(array(` needs `))`.
    closers: Vec<&'static str>,
}

/// A named parameter, such as `:id`, in a fragment of SQL.
struct Slot {
    name: &'static str,
    shape: Shape,
    /// The SQL that replaces the parameter, or `None` until the parameter first appears in the
    /// text.
    sql: Option<String>,
}

impl Translation {
    fn append(&mut self, source: &str, slots: &mut [Slot]) -> Result<(), DbError> {
        let (gaps, tokens): (Vec<_>, Vec<_>) = tokens(source).unzip();

        let mut position = 0;
        while position < tokens.len() {
            if gaps[position] || (position == 0 && !self.text.is_empty()) {
                self.text.push(' ');
            }
            position += self.step(&tokens[position..], slots)?;
        }
        Ok(())
    }

    /// Translates the construct at the start of `tokens`, and returns how many tokens it has
    /// consumed.
    fn step(&mut self, tokens: &[&str], slots: &mut [Slot]) -> Result<usize, DbError> {
        let dialect = self.dialect;
        let is_sqlite = dialect == Dialect::Sqlite;

        let (length, replacement) = match *tokens {
            ["not", "in", name, ..] if is_parameter(name) => {
                let list = self.parameter(name, "in", slots)?;
                write!(self.text, "{}({list})", dialect.pick("not in ", "<> all")).ok();
                return Ok(3);
            }
            ["in", name, ..] if is_parameter(name) => {
                let list = self.parameter(name, "in", slots)?;
                write!(self.text, "{}({list})", dialect.pick("in ", "= any")).ok();
                return Ok(2);
            }
            ["values", name, ..] if is_parameter(name) => {
                (2, self.parameter(name, "values", slots)?)
            }
            [name, ..] if is_parameter(name) => (1, self.parameter(name, "", slots)?),

            ["now_ms", "(", ")", ..] => (3, dialect.now()),
            ["in", "array", "(", ..] => {
                self.closers.push(dialect.pick(")", "))"));
                (3, dialect.pick("in (", "= any(array("))
            }
            ["(", ..] => {
                self.closers.push(")");
                (1, "(")
            }
            [")", ..] => (1, self.closers.pop().unwrap_or(")")),

            ["for", "update" | "share", "skip", "locked", ..] if is_sqlite => (4, ""),
            ["for", "update" | "share", ..] if is_sqlite => (2, ""),
            ["greatest", "(", ..] if is_sqlite => (1, "max"),
            ["least", "(", ..] if is_sqlite => (1, "min"),
            ["strpos", "(", ..] if is_sqlite => (1, "instr"),

            [token, ..] => (1, token),
            [] => (0, ""),
        };

        self.text.push_str(replacement);
        Ok(length)
    }

    /// Returns the SQL that replaces the parameter `token`, which follows `keyword`. The first time
    /// that a parameter is used, its values are added to the arguments.
    fn parameter<'s>(
        &mut self,
        token: &str,
        keyword: &str,
        slots: &'s mut [Slot],
    ) -> Result<&'s str, DbError> {
        let Some(slot) = slots.iter_mut().find(|slot| token[1..] == *slot.name) else {
            return Err(DbError::invalid(format!("the parameter `{token}` has no value")));
        };

        let (expected, rule) = match slot.shape {
            Shape::One(..) => ("", "a single value, expected `db::list` or `db::rows`"),
            Shape::List(..) => ("in", "a list, expected it after `in`"),
            Shape::Rows(..) => ("values", "a set of rows, expected it after `values`"),
        };
        if keyword != expected {
            return Err(DbError::invalid(format!("the parameter `{token}` is {rule}")));
        }

        Ok(slot.sql.get_or_insert_with(|| self.bind(&mut slot.shape)))
    }

    /// Moves a parameter's values into the arguments, and returns the SQL that refers to them.
    /// Lists and rows are passed to SQLite as JSON, and to PostgreSQL as arrays.
    fn bind(&mut self, shape: &mut Shape) -> String {
        match (shape, self.dialect) {
            (Shape::One(column, value), _) => {
                self.add(Argument::One(*column, std::mem::replace(value, Value::Null)))
            }
            (Shape::List(column, values), Dialect::Sqlite) => {
                let array = self.add_json(&values.iter().map(to_json).collect());
                format!("select {} from json_each({array})", from_json("value", *column))
            }
            (Shape::List(column, values), Dialect::Postgres) => {
                self.add(Argument::Array(*column, std::mem::take(values)))
            }
            (Shape::Rows(columns, rows), Dialect::Sqlite) => {
                let to_array =
                    |row: &Vec<_>| row.iter().map(to_json).collect::<serde_json::Value>();
                let array = self.add_json(&rows.iter().map(to_array).collect());

                let fields = columns.iter().enumerate();
                let fields: Vec<_> = fields
                    .map(|(at, column)| from_json(&format!("value ->> {at}"), *column))
                    .collect();

                // Add `where true`, or SQLite would parse a following `on conflict` as a join
                // condition.
                format!("select {} from json_each({array}) where true", fields.join(", "))
            }
            (Shape::Rows(columns, rows), Dialect::Postgres) => {
                let mut rows: Vec<_> = rows.drain(..).map(Vec::into_iter).collect();
                let mut arrays = Vec::new();
                for column in *columns {
                    let values = rows.iter_mut().filter_map(Iterator::next).collect();
                    arrays.push(self.add(Argument::Array(*column, values)));
                }
                format!("select * from unnest({})", arrays.join(", "))
            }
        }
    }

    fn add(&mut self, argument: Argument) -> String {
        self.arguments.push(argument);
        format!("${}", self.arguments.len())
    }

    fn add_json(&mut self, json: &serde_json::Value) -> String {
        self.add(Argument::One(Type::Text, Value::Text(json.to_string())))
    }
}

fn to_json(value: &Value) -> serde_json::Value {
    match value {
        Value::Null => serde_json::Value::Null,
        Value::Integer(integer) => (*integer).into(),
        Value::Real(real) => (*real).into(),
        Value::Text(text) => text.as_str().into(),
        Value::Bytes(bytes) => {
            let mut hex = String::with_capacity(2 * bytes.len());
            for byte in bytes {
                write!(hex, "{byte:02x}").ok();
            }
            hex.into()
        }
    }
}

/// Returns the SQLite expression that undoes [`to_json`].
fn from_json(field: &str, column: Type) -> String {
    if column == Type::Bytes { format!("unhex({field})") } else { field.to_owned() }
}

fn is_parameter(token: &str) -> bool {
    token.strip_prefix(':').is_some_and(|name| name.starts_with(is_word))
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Splits SQL into words, parameters, quoted strings, and punctuation. Each token has a flag that
/// says whether whitespace or a comment precedes it.
pub(super) fn tokens(mut rest: &str) -> impl Iterator<Item = (bool, &str)> {
    std::iter::from_fn(move || {
        let before = rest.len();
        rest = skip_gap(rest);
        let has_gap = rest.len() < before;

        let first = rest.chars().next()?;
        let tail = &rest[first.len_utf8()..];
        let tail_length = match first {
            '\'' | '"' => tail.find(first).map_or(tail.len(), |end| end + 1),
            // `::` is a PostgreSQL cast, not the start of a parameter.
            ':' if tail.starts_with(':') => 1,
            _ if first == ':' || is_word(first) => {
                tail.find(|next| !is_word(next)).unwrap_or(tail.len())
            }
            _ => 0,
        };

        let token;
        (token, rest) = rest.split_at(first.len_utf8() + tail_length);
        Some((has_gap, token))
    })
}

fn skip_gap(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let end = match text.get(..2) {
            Some("--") => "\n",
            Some("/*") => "*/",
            _ => return text,
        };
        text = text[2..].split_once(end).map_or("", |(_, rest)| rest);
    }
}
