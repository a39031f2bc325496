//! The part of the migration from the first version that needs the secret, and so cannot be a step of the schema.

use common::db::{Db, Sql, sql};

use super::{Result, blocks, bulk};
use crate::secret::{Block, PhraseId};

/// Gives the searches of public phrases their form, and replaces blocked phrases with their hashes.
pub(crate) async fn add_hashes(db: &Db, hash: impl Fn(&str) -> Block) -> Result<()> {
    let db = &bulk(db);
    let without_form = sql!(
        "select phrase, text from phrases
         where phrase in (select phrase from searches where form is null)
         and not exists (select 1 from searches where phrase = phrases.phrase and form is not null)"
    );
    let phrases: Vec<(PhraseId, String)> = db.all(without_form).await?;
    let blocked: Vec<String> = db.all(sql!("select text from blocked")).await?;
    if phrases.is_empty() && blocked.is_empty() {
        return Ok(());
    }

    // That version left copies of phrases in unused parts of the file, where no erasure reaches them.
    db.execute(Sql::per_dialect("vacuum", "select 0")).await?;

    for batch in phrases.chunks(100) {
        let mut tx = db.begin().await?;
        for (phrase, text) in batch {
            let update = "update searches set form = :form where phrase = :phrase";
            tx.execute(sql!(update, phrase, form = hash(text).form)).await?;
        }
        tx.commit().await?;
    }

    for text in blocked {
        blocks::add(db, hash(&text)).await?;
    }
    db.execute(sql!("delete from blocked")).await.map(drop)
}
