//! The routes for the groups that a user has left.

use axum::Json;
use axum::extract::{Path, Query};
use http::StatusCode;

use super::{Cursor, Shared, User, parse};
use crate::db::former_members::{self, Departure};
use crate::error::Result;

pub(super) async fn list(
    app: Shared,
    User(user): User,
    cursor: Query<Cursor>,
) -> Result<Json<Vec<Departure>>> {
    Ok(Json(former_members::departures(&app.db, &user, cursor.parse()?.as_ref()).await?))
}

/// Removes a group from the list of groups that the user has left, which allows the group's owner
/// to add the user again.
pub(super) async fn remove(
    app: Shared,
    User(user): User,
    Path(id): Path<String>,
) -> Result<StatusCode> {
    former_members::allow_return(&app.db, &parse(id)?, &user).await?;
    Ok(StatusCode::NO_CONTENT)
}
