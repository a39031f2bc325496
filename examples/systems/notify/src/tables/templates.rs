//! The templates of each type of event.

use common::Store;
use common::accounts::is_name;
use sqlx::{Row, any::AnyRow};

use super::columns::{Stored, name, parse};
use crate::templates::{Content, Contents};

/// Returns the templates of a type. An unknown type has none.
pub(crate) async fn find(store: &Store, kind: &str) -> Stored<Contents> {
    if !is_name(kind) {
        return Ok(Contents::new());
    }
    let select = sqlx::query("select * from templates where type = $1").bind(kind);
    let template = |row: &AnyRow| {
        let content = Content { title: row.try_get("title")?, text: row.try_get("text")? };
        Ok((parse(row, "channel")?, content))
    };
    select.fetch_all(store.pool()).await?.iter().map(template).collect()
}

pub(crate) async fn replace(store: &Store, kind: String, templates: Contents) -> Stored<()> {
    let write = store.write(|connection| {
        Box::pin(async move {
            let delete = sqlx::query("delete from templates where type = $1");
            delete.bind(&kind).execute(&mut *connection).await?;
            for (channel, Content { title, text }) in templates {
                let insert =
                    "insert into templates(type, channel, title, text) values ($1, $2, $3, $4)";
                let insert = sqlx::query(insert).bind(&kind).bind(name(channel));
                insert.bind(title).bind(text).execute(&mut *connection).await?;
            }
            Ok(())
        })
    });
    write.await
}
