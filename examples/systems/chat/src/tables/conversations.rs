//! Creates and lists conversations, and changes who is in them.

use common::db::Tx;
use common::problem::{forbidden, invalid};
use common::store::{Statement, StoreError};
use common::{Problem, Store};
use serde::Serialize;
use serde_json::json;
use sqlx::Row;

use super::entries::with_entries;
use crate::id::Id;
use crate::problems::not_a_member;

pub(crate) const MAX_MEMBERS: usize = 500;

/// A conversation in the list of a person.
#[derive(Serialize)]
pub(crate) struct Listed {
    pub(crate) id: String,
    title: Option<String>,
    owner: Option<String>,
    last: i64,
    delivered: i64,
    read: i64,
}

/// Returns the next 100 conversations of a person, without the inbox.
pub(crate) async fn list(
    store: &Store,
    person: &str,
    after: &str,
) -> Result<Vec<Listed>, StoreError> {
    let select = "select id, title, owner, last_seq, delivered, read \
                  from members join conversations on id = conversation \
                  where person = $1 and conversation > $2 and id not like '@%' \
                  order by conversation limit 100";
    let rows = sqlx::query_as(select).bind(person).bind(after).fetch_all(store.pool()).await?;
    let listed = |(id, title, owner, last, delivered, read)| Listed {
        id,
        title,
        owner,
        last,
        delivered,
        read,
    };
    Ok(rows.into_iter().map(listed).collect())
}

/// Returns `last_seq` and `members_version` of the conversations in which their sum differs from the given one.
pub(crate) async fn changed(
    store: &Store,
    sums: Vec<(&Id, i64)>,
) -> Result<Vec<(Id, i64, i64)>, common::Error> {
    let select = "select key, last_seq, members_version from ENTRIES cross join conversations \
                  where conversations.id = key and last_seq + members_version <> cast(value as bigint)";
    let rows = with_entries(store, select, sums).fetch_all(store.pool()).await?;
    let rows = rows.iter().map(|row| {
        Ok((row.try_get::<String, _>(0)?.try_into()?, row.try_get(1)?, row.try_get(2)?))
    });
    rows.collect()
}

/// Creates a conversation unless it exists. With a title, it is a group that belongs to its creator.
pub(crate) async fn create(
    store: &Store,
    id: &Id,
    title: Option<&str>,
    creator: &str,
    people: &[String],
) -> Result<(), StoreError> {
    let insert =
        "insert into conversations(id, title, owner) values ($1, $2, $3) on conflict do nothing";
    let insert = sqlx::query(insert).bind(id.as_str()).bind(title).bind(title.map(|_| creator));
    let join = join(store, id, creator, people);
    let write = store.write(|connection| {
        Box::pin(async move {
            let is_new = insert.execute(&mut *connection).await?.rows_affected() == 1;
            if is_new { execute_all(connection, join).await } else { Ok(()) }
        })
    });
    write.await
}

/// Makes a person the member of their inbox, which may already have messages.
pub(crate) async fn open_inbox(store: &Store, person: &str) -> Result<(), StoreError> {
    let id = Id::inbox(person);
    let create = "insert into conversations(id) values ($1) on conflict do nothing";
    let join = "insert into members(conversation, person) values ($1, $2) on conflict do nothing";
    let both =
        [sqlx::query(create).bind(id.as_str()), sqlx::query(join).bind(id.as_str()).bind(person)];
    store.write(|connection| Box::pin(execute_all(connection, both))).await
}

pub(crate) async fn add_member(
    store: &Store,
    id: Id,
    actor: String,
    person: String,
) -> Result<(), Problem> {
    let join = join(store, &id, &actor, std::slice::from_ref(&person));
    let write = store.write(|connection| {
        Box::pin(async move {
            let (owner, members) = lock(connection, &id).await?;
            if owner != Some(actor) {
                return Ok(Err(forbidden("Only the owner of a group adds members.")));
            }
            if members.contains(&person) {
                return Ok(Ok(()));
            }
            if members.len() >= MAX_MEMBERS {
                return Ok(Err(invalid("members", format!("at most {MAX_MEMBERS} people"))));
            }
            execute_all(connection, join).await.map(Ok)
        })
    });
    write.await?
}

/// Removes a member. If the owner leaves, the member with the first name in the alphabet gets the group.
pub(crate) async fn remove_member(
    store: &Store,
    id: Id,
    actor: String,
    person: String,
) -> Result<(), Problem> {
    let leave = [
        "delete from members where conversation = $1 and person = $2",
        "update conversations set owner = (select min(person) from members where conversation = $1) \
         where id = $1 and owner = $2",
    ];
    let leave = leave.map(|statement| sqlx::query(statement).bind(id.as_str()).bind(&person));
    let write = store.write(|connection| {
        Box::pin(async move {
            let (owner, members) = lock(connection, &id).await?;
            if !members.contains(&actor) {
                return Ok(Err(not_a_member()));
            }
            if owner.is_none_or(|owner| actor != owner && actor != person) {
                return Ok(Err(forbidden(
                    "You can only leave a group, or remove members from your own group.",
                )));
            }
            execute_all(connection, leave).await.map(Ok)
        })
    });
    write.await?
}

/// Begins a change of the members. Returns the owner and the members.
async fn lock(connection: &mut Tx, id: &Id) -> sqlx::Result<(Option<String>, Vec<String>)> {
    let update = "update conversations set members_version = members_version + 1 where id = $1 returning owner";
    let owner =
        sqlx::query_scalar(update).bind(id.as_str()).fetch_optional(&mut *connection).await?;
    let members = sqlx::query_scalar("select person from members where conversation = $1");
    Ok((owner.flatten(), members.bind(id.as_str()).fetch_all(connection).await?))
}

/// Returns the statements that add members, and that write this into their inboxes.
fn join(store: &Store, id: &Id, actor: &str, people: &[String]) -> [Statement; 3] {
    // A new member must not turn the ticks of old messages back.
    let add = "insert into members(conversation, person, delivered, read) \
               select $2, value, last_seq, last_seq from ENTRIES cross join conversations \
               where conversations.id = $2";
    // With one order for all, two writes cannot wait for each other's locks.
    let count = "insert into conversations(id, last_seq) select key, 1 from ENTRIES order by key \
                 on conflict(id) do update set last_seq = conversations.last_seq + 1";
    let tell = "insert into messages(conversation, seq, sender, data, at) \
                select key, last_seq, $2, $3, $4 from ENTRIES cross join conversations \
                where conversations.id = key";
    let for_all = |statement| {
        with_entries(store, statement, people.iter().map(|name| (Id::inbox(name), name)))
    };
    let tell = for_all(tell)
        .bind(actor)
        .bind(json!({ "joined": id }).to_string())
        .bind(common::time::now());
    [for_all(add).bind(id.as_str()), for_all(count), tell]
}

async fn execute_all<const N: usize>(
    connection: &mut Tx,
    statements: [Statement; N],
) -> sqlx::Result<()> {
    for statement in statements {
        statement.execute(&mut *connection).await?;
    }
    Ok(())
}
