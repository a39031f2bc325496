//! The routes for conversations and their members.

use axum::Json;
use axum::extract::{Path, Query};
use common::accounts::Account;
use common::problem::{invalid, within_limit};
use common::{JsonBody, Problem};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::{App, Shared};
use crate::id::Id;
use crate::problems::check_line;
use crate::tables::conversations::{self, Listed, MAX_MEMBERS};
use crate::tables::members::{self, Members};

#[derive(Deserialize)]
pub(crate) struct Cursor {
    after: Option<Id>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewConversation {
    title: Option<String>,
    members: Vec<String>,
}

pub(crate) async fn list(
    app: Shared,
    account: Account,
    cursor: Query<Cursor>,
) -> Result<Json<Vec<Listed>>, Problem> {
    within_limit(app.limits.commands.check(&account.name), "requests")?;
    let after = cursor.after.as_ref().map_or("", Id::as_str);
    Ok(Json(conversations::list(&app.store, &account.name, after).await?))
}

/// Creates a group if there is a title. Otherwise, returns the only conversation of two people.
pub(crate) async fn create(
    app: Shared,
    account: Account,
    JsonBody(new): JsonBody<NewConversation>,
) -> Result<Json<Value>, Problem> {
    let NewConversation { title, mut members } = new;
    members.push(account.name.clone());
    members.sort();
    members.dedup();
    let id = match (&title, &members[..]) {
        (Some(title), _) => check_line("title", title, 100).map(|()| Id::new_group())?,
        (None, [one, other]) => Id::pair(one, other),
        (None, _) => return Err(invalid("members", "one other person, or a `title` for a group")),
    };
    if members.len() > MAX_MEMBERS {
        return Err(invalid("members", format!("at most {MAX_MEMBERS} people")));
    }
    within_limit(
        app.limits.invitations.check_n(&account.name, members.len() as u32),
        "new members",
    )?;
    for person in &members {
        check_person(&app, person).await?;
    }
    conversations::create(&app.store, &id, title.as_deref(), &account.name, &members).await?;
    for person in &members {
        app.hub.changed(&Id::inbox(person));
    }
    Ok(Json(json!({ "id": id })))
}

pub(crate) async fn members(
    app: Shared,
    account: Account,
    Path(id): Path<Id>,
) -> Result<Json<Members>, Problem> {
    app.authorize(&account, &id).await?;
    Ok(Json(members::all(&app.store, &id).await?))
}

pub(crate) async fn add(
    app: Shared,
    account: Account,
    Path((id, person)): Path<(Id, String)>,
) -> Result<StatusCode, Problem> {
    app.authorize(&account, &id).await?;
    within_limit(app.limits.invitations.check(&account.name), "new members")?;
    check_person(&app, &person).await?;
    let inbox = Id::inbox(&person);
    let _permit = app.write_permit(&id).await?;
    conversations::add_member(&app.store, id.clone(), account.name, person).await?;
    app.hub.changed(&id);
    app.hub.changed(&inbox);
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn remove(
    app: Shared,
    account: Account,
    Path((id, person)): Path<(Id, String)>,
) -> Result<StatusCode, Problem> {
    app.authorize(&account, &id).await?;
    check_person(&app, &person).await?;
    let _permit = app.write_permit(&id).await?;
    conversations::remove_member(&app.store, id.clone(), account.name, person).await?;
    app.hub.changed(&id);
    Ok(StatusCode::NO_CONTENT)
}

async fn check_person(app: &App, name: &str) -> Result<(), Problem> {
    let unknown = || invalid("members", format!("names of accounts, and not `{name:.40}`"));
    app.accounts.role(name).await?.map(drop).ok_or_else(unknown)
}
