//! The users who have left a group, or were removed from it.

use common::db::{self, Db, Tx, sql};
use serde::Serialize;

use super::members::Receipt;
use super::{PAGE, Result};
use crate::ids::{ConversationId, UserName};

/// Moves a member to `former_members`. That table keeps their receipt (how far messages were
/// delivered to them and read), in case they return.
pub(crate) async fn retire(
    tx: &mut Tx,
    id: &ConversationId,
    user: &UserName,
    has_left: bool,
) -> Result<()> {
    let insert = sql!(
        "insert into former_members(member, conversation, delivered, read, has_left)
         select member, conversation, delivered, read, :has_left from members
         where conversation = :id and member = :user",
        has_left,
        id,
        user
    );
    tx.execute(insert).await?;

    let delete = sql!("delete from members where conversation = :id and member = :user", id, user);
    tx.execute(delete).await.map(drop)
}

/// Deletes a former member. Returns their receipt, and whether they left voluntarily.
pub(crate) async fn take(
    tx: &mut Tx,
    id: &ConversationId,
    user: &UserName,
) -> Result<Option<(Receipt, bool)>> {
    let delete = sql!(
        "delete from former_members where member = :user and conversation = :id
         returning delivered, read, has_left",
        user,
        id
    );
    let row = tx.optional(delete).await?;
    Ok(row.map(|(delivered, read, has_left)| (Receipt { delivered, read }, has_left)))
}

/// A group that a user has left. Nobody can add the user again until the user allows it.
#[derive(Serialize)]
pub(crate) struct Departure {
    id: ConversationId,
    title: String,
}

db::from_row!(Departure { id, title });

pub(crate) async fn departures(
    db: &Db,
    user: &UserName,
    after: Option<&ConversationId>,
) -> Result<Vec<Departure>> {
    db.all(sql!(
        "select id, title from former_members join conversations on id = conversation
         where member = :user and conversation > coalesce(:after, '') and has_left = 1
         order by conversation limit :page",
        user,
        after,
        page = PAGE
    ))
    .await
}

pub(crate) async fn allow_return(db: &Db, id: &ConversationId, user: &UserName) -> Result<()> {
    let update =
        "update former_members set has_left = 0 where member = :user and conversation = :id";
    db.execute(sql!(update, user, id)).await.map(drop)
}
