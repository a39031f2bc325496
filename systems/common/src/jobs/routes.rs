//! The routes with which operators handle dead letters.

use axum::Json;
use axum::extract::{Path, Query, State};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Dead, DeadLetter, Jobs};
use crate::Problem;
use crate::accounts::Operator;
use crate::problem::invalid;
use crate::routes::{Routes, delete, get, post};

impl Jobs {
    /// Returns the following routes for operators. The routes without an id accept `?queue=NAME`.
    ///
    /// | Route | Result |
    /// |---|---|
    /// | `GET /dead-letters` | up to 100 [`DeadLetter`]s; `?after=ID` for the next page |
    /// | `POST /dead-letters/replay` | `{"replayed": 12}` |
    /// | `DELETE /dead-letters` | `{"deleted": 12}` |
    /// | `POST /dead-letters/ID/replay`, `DELETE /dead-letters/ID` | 200, or 404 |
    pub fn routes<S: Clone + Send + Sync + 'static>(&self) -> Routes<S> {
        Routes::new()
            .route("/dead-letters", [get(list), delete(delete_all)])
            .route("/dead-letters/replay", post(replay_all))
            .route("/dead-letters/{id}", delete(delete_one))
            .route("/dead-letters/{id}/replay", post(replay_one))
            .with_state(self.clone())
    }
}

/// The query parameters. Unknown parameters are rejected, because a misspelled `queue` would
/// otherwise select all dead letters.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Filter {
    queue: Option<String>,
    after: Option<String>,
}

impl Filter {
    fn selection(&self) -> Result<Dead<'_>, Problem> {
        let Some(queue) = &self.queue else { return Ok(Dead::All) };
        printable("queue", queue).map(Dead::Queue)
    }

    fn without_page(&self) -> Result<Dead<'_>, Problem> {
        match self.after {
            Some(_) => Err(invalid("after", "none, because this request affects all pages")),
            None => self.selection(),
        }
    }
}

async fn list(
    _: Operator,
    jobs: State<Jobs>,
    filter: Query<Filter>,
) -> Result<Json<Vec<DeadLetter>>, Problem> {
    let after = filter.after.as_deref().map(|id| printable("after", id)).transpose()?;
    Ok(Json(jobs.dead_letters(filter.selection()?, after).await?))
}

async fn replay_all(
    _: Operator,
    jobs: State<Jobs>,
    filter: Query<Filter>,
) -> Result<Json<Value>, Problem> {
    Ok(Json(json!({ "replayed": jobs.retry_dead(filter.without_page()?).await? })))
}

async fn delete_all(
    _: Operator,
    jobs: State<Jobs>,
    filter: Query<Filter>,
) -> Result<Json<Value>, Problem> {
    Ok(Json(json!({ "deleted": jobs.delete_dead(filter.without_page()?).await? })))
}

async fn replay_one(_: Operator, jobs: State<Jobs>, id: Path<String>) -> Result<(), Problem> {
    found(jobs.retry_dead(Dead::Id(printable("id", &id)?)).await?)
}

async fn delete_one(_: Operator, jobs: State<Jobs>, id: Path<String>) -> Result<(), Problem> {
    found(jobs.delete_dead(Dead::Id(printable("id", &id)?)).await?)
}

fn found(count: u64) -> Result<(), Problem> {
    if count == 0 {
        let detail = "There is no dead letter with this id.";
        return Err(Problem::new(StatusCode::NOT_FOUND, "unknown-dead-letter", detail));
    }
    Ok(())
}

/// Rejects a value with control characters, because PostgreSQL would fail on a NUL character.
fn printable<'a>(field: &str, value: &'a str) -> Result<&'a str, Problem> {
    if value.contains(char::is_control) {
        Err(invalid(field, "no control characters"))
    } else {
        Ok(value)
    }
}
