//! The rows of uploads. The rows of their parts exist as long as the original is needed.

use common::Store;

use super::parts::{Result, lock_person, next_number};
use super::turns;
use crate::id::Id;

/// The number of a person's videos that may be on their way to publication.
pub(crate) const MAX_UNFINISHED: i64 = 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct Upload {
    pub(crate) length: i64,
    pub(crate) received: i64,
    pub(crate) parts: i64,
    /// The header `Upload-Metadata`.
    pub(crate) metadata: String,
    /// The address under which the owner knows this service.
    pub(crate) origin: String,
}

pub(crate) enum Creation {
    Created(Id),
    OverQuota { free: i64 },
    TooManyUnfinished,
}

pub(crate) async fn create(
    store: &Store,
    owner: String,
    title: String,
    upload: Upload,
    quota: i64,
) -> Result<Creation> {
    const USED: &str = "select cast(coalesce(sum(size), 0) as bigint), \
        count(case when state not in ('ready', 'failed') then 1 end) from videos where owner = $1";
    const VIDEO: &str = "insert into videos(id, owner, title, state, size, number) \
                         values ($1, $2, $3, 'uploading', $4, $5)";
    const UPLOAD: &str =
        "insert into uploads(video, length, metadata, origin) values ($1, $2, $3, $4)";
    let lock = lock_person(store, &owner);
    let write = store.write(move |db| {
        Box::pin(async move {
            lock.execute(&mut *db).await?;
            let (used, unfinished): (i64, i64) =
                sqlx::query_as(USED).bind(&owner).fetch_one(&mut *db).await?;
            let free = quota.saturating_sub(used).max(0);
            if upload.length > free {
                return Ok(Creation::OverQuota { free });
            } else if unfinished >= MAX_UNFINISHED {
                return Ok(Creation::TooManyUnfinished);
            }
            let (id, number) = (Id::random(), next_number(db).await?);
            let insert = sqlx::query(VIDEO).bind(id.to_string()).bind(owner).bind(title);
            insert.bind(upload.length).bind(number).execute(&mut *db).await?;
            let insert = sqlx::query(UPLOAD).bind(id.to_string()).bind(upload.length);
            insert.bind(upload.metadata).bind(upload.origin).execute(db).await?;
            Ok(Creation::Created(id))
        })
    });
    write.await
}

pub(crate) async fn find(store: &Store, id: &Id, owner: &str) -> Result<Option<Upload>> {
    let select = "select length, received, parts, metadata, origin from uploads \
                  join videos on id = video where video = $1 and owner = $2";
    let select = sqlx::query_as(select).bind(id.to_string()).bind(owner);
    let row = select.fetch_optional(store.pool()).await?;
    Ok(row.map(|(length, received, parts, metadata, origin)| Upload {
        length,
        received,
        parts,
        metadata,
        origin,
    }))
}

/// Appends a part. After the last one, the video waits for its turn. Returns false if the upload no longer ends at `start`.
pub(crate) async fn append(
    store: &Store,
    id: Id,
    object: String,
    start: i64,
    end: i64,
) -> Result<bool> {
    const LOCK: &str = "update videos set state = state where id = $1";
    const MOVE: &str = "update uploads set received = $3, parts = parts + 1 \
                        where video = $1 and received = $2 returning length";
    const PART: &str = "insert into parts(video, start, object) values ($1, $2, $3)";
    const WAIT: &str = "update videos set state = 'waiting' where id = $1 returning owner";
    let write = store.write(move |db| {
        Box::pin(async move {
            // A deletion also locks the video before the upload.
            sqlx::query(LOCK).bind(id.to_string()).execute(&mut *db).await?;
            let update = sqlx::query_scalar(MOVE).bind(id.to_string()).bind(start).bind(end);
            let Some::<i64>(length) = update.fetch_optional(&mut *db).await? else {
                return Ok(false);
            };
            let insert = sqlx::query(PART).bind(id.to_string()).bind(start).bind(object);
            insert.execute(&mut *db).await?;
            if end == length {
                let update = sqlx::query_scalar(WAIT).bind(id.to_string());
                let owner: String = update.fetch_one(&mut *db).await?;
                turns::begin(db, &owner).await?;
            }
            Ok(true)
        })
    });
    write.await
}

/// Returns the names of the objects that form the original, in their order.
pub(crate) async fn parts(store: &Store, id: &Id) -> Result<Vec<String>> {
    let select = sqlx::query_scalar("select object from parts where video = $1 order by start");
    Ok(select.bind(id.to_string()).fetch_all(store.pool()).await?)
}
