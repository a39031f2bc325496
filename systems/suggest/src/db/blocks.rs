//! The `blocks` table, which holds the blocked phrases.

use common::db::{Db, Sql, sql};

use super::{Result, state};
use crate::secret::{Block, FormId};

pub(crate) async fn all(db: &Db) -> Result<Vec<Block>> {
    db.all(sql!("select form, length from blocks")).await
}

/// Blocks a phrase. Returns `false` if it was already blocked.
pub(crate) async fn add(db: &Db, Block { form, length }: Block) -> Result<bool> {
    let insert = "insert into blocks(form, length) values (:form, :length) on conflict do nothing";
    change(db, [sql!(insert, form, length)]).await
}

/// Unblocks the first of these forms that is blocked. Returns `false` if none is.
pub(crate) async fn remove_first(db: &Db, forms: &[FormId; 3]) -> Result<bool> {
    change(db, forms.map(|form| sql!("delete from blocks where form = :form", form))).await
}

/// Runs statements until one of them changes a row, and returns whether one has.
async fn change<const N: usize>(db: &Db, statements: [Sql; N]) -> Result<bool> {
    let mut tx = db.begin().await?;
    let mut is_changed = false;
    for statement in statements {
        is_changed = is_changed || tx.execute(statement).await? > 0;
    }

    state::raise_version(&mut tx).await?;
    tx.commit().await?;
    Ok(is_changed)
}
