//! The routes that manage a user's block list.

use axum::Json;
use axum::extract::Path;
use http::StatusCode;

use super::{Shared, User, parse};
use crate::db::blocks;
use crate::error::Result;
use crate::ids::UserName;

pub(super) async fn list(app: Shared, User(user): User) -> Result<Json<Vec<UserName>>> {
    Ok(Json(blocks::list(&app.db, &user).await?))
}

pub(super) async fn add(
    app: Shared,
    User(user): User,
    Path(name): Path<String>,
) -> Result<StatusCode> {
    app.memberships.block(&user, &parse(name)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn remove(
    app: Shared,
    User(user): User,
    Path(name): Path<String>,
) -> Result<StatusCode> {
    blocks::delete(&app.db, &user, &parse(name)?).await?;
    Ok(StatusCode::NO_CONTENT)
}
