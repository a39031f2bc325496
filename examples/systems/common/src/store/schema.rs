//! Tables that change from one version of a program to the next.

use sqlx::AnyConnection;

/// The tables of a system or of a shared module, as the steps that have led to them.
///
/// The database remembers how many steps of each schema it has run, and runs the others when it is
/// opened. To change a table, append a step. Never change a step that has been released.
///
/// ```
/// # use common::Schema;
/// const SCHEMA: Schema = Schema::new("notes", &[
///     "create table notes(text text not null)",
///     "alter table notes add column author text",
/// ]);
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Schema {
    name: &'static str,
    steps: &'static [&'static str],
}

impl Schema {
    /// Creates a schema. Its name must be unique in the database. A step may have several statements.
    pub const fn new(name: &'static str, steps: &'static [&'static str]) -> Self {
        Self { name, steps }
    }

    /// Runs the missing steps, within the transaction of the caller.
    pub(super) async fn migrate(self, connection: &mut AnyConnection) -> sqlx::Result<()> {
        const CREATE: &str =
            "create table if not exists schemas(name text primary key, version bigint not null)";
        const UPDATE: &str = "insert into schemas(name, version) values ($1, $2) \
                              on conflict(name) do update set version = $2";
        let Self { name, steps } = self;
        sqlx::query(CREATE).execute(&mut *connection).await?;
        let select = sqlx::query_scalar("select version from schemas where name = $1").bind(name);
        let version: i64 = select.fetch_optional(&mut *connection).await?.unwrap_or(0);
        let Some(missing) = usize::try_from(version).ok().and_then(|done| steps.get(done..)) else {
            let known = steps.len();
            let error = format!(
                "the schema `{name}` has version {version}, expected at most {known}: \
                 use a newer program, or restore a backup"
            );
            return Err(sqlx::Error::Configuration(error.into()));
        };
        for (version, &step) in (version + 1..).zip(missing) {
            sqlx::raw_sql(step).execute(&mut *connection).await?;
            sqlx::query(UPDATE).bind(name).bind(version).execute(&mut *connection).await?;
        }
        Ok(())
    }
}
