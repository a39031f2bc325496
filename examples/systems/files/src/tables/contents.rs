//! The content of a file is a list of chunks. Nothing is ever put together.

use std::ops::Range;

use common::Store;
use serde_json::{Map, Value};

use super::chunks::{IN_USE, KEEP};
use super::write::{ROW, Write, list, query, rows};
use crate::error::{Error, Result};
use crate::hash::Hash;

pub(crate) struct Content {
    pub(crate) id: String,
    pub(crate) size: i64,
}

/// A chunk, and its place in a file.
pub(crate) struct Part {
    pub(crate) range: Range<u64>,
    pub(crate) hash: String,
    pub(crate) object: String,
}

impl Write<'_> {
    /// Stores a list of chunks, which must all exist. The same write must add a version that uses it.
    pub(crate) async fn add_content(&mut self, chunks: &[Hash]) -> Result<Content> {
        let sizes = self.claim(chunks).await?;
        let (mut parts, mut size) = (Map::new(), 0);
        for chunk in chunks {
            size += sizes.get(chunk.as_str()).ok_or(Error::MissingChunks)?;
            parts.insert(size.to_string(), chunk.as_str().into());
        }
        let id = Hash::of_list(chunks);
        let insert = self.query(&format!(
            "insert into parts(owner, content, stop, chunk) select $1, $2, cast(key as bigint), value \
             from {} where true on conflict do nothing",
            self.pick("json_each($3)", "json_each_text(cast($3 as json))")
        ));
        let added = self.execute(insert.bind(&id).bind(Value::from(parts).to_string())).await?;
        self.charge(added * ROW).await?;
        Ok(Content { id, size })
    }

    /// Removes those of these contents that no version uses, and hands their chunks to the sweep.
    pub(super) async fn release(&mut self, contents: &[&str]) -> Result<()> {
        let delete = self.query(&format!(
            "delete from parts where owner = $1 and content {} and not exists( \
                select 1 from versions where versions.owner = $1 and versions.content = parts.content) \
             returning chunk",
            self.in_list()
        ));
        let chunks: Vec<(String,)> = self.rows(delete.bind(list(contents))).await?;
        let chunks: Vec<_> = chunks.into_iter().map(|(chunk,)| chunk).collect();
        self.counters.used -= chunks.iter().map(|_| ROW).sum::<i64>();
        let update = self.query(&format!(
            "update chunks set state = case when state = 'stored' then 'purged' else state end, {KEEP} \
             where owner = $1 and hash {} and not {IN_USE}",
            self.in_list()
        ));
        let update = update.bind(list(&chunks)).bind(self.now + self.terms.keep_purged);
        self.execute(update).await.map(drop)
    }
}

/// Returns the next parts of a content, beginning with the part that contains the byte `offset`.
pub(crate) async fn parts(
    store: &Store,
    owner: &str,
    content: &str,
    offset: u64,
) -> Result<Vec<Part>> {
    let select = "select stop, size, hash, object from \
                  (select stop, chunk from parts where owner = $1 and content = $2 and stop > $3 \
                   order by stop limit 32) as next \
                  join chunks on owner = $1 and hash = chunk order by stop";
    let select = query(select, owner).bind(content).bind(offset.cast_signed());
    let part = |(stop, size, hash, object): (i64, i64, _, _)| Part {
        range: (stop - size).cast_unsigned()..stop.cast_unsigned(),
        hash,
        object,
    };
    Ok(rows(store, select).await?.into_iter().map(part).collect())
}

/// Returns the path and the number of each version that uses a chunk.
pub(crate) async fn users(store: &Store, owner: &str, chunk: &str) -> Result<Vec<(String, i64)>> {
    let select = "select path, seq from versions where owner = $1 \
                  and content in (select content from parts where owner = $1 and chunk = $2)";
    rows(store, query(select, owner).bind(chunk)).await
}
