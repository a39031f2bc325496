//! The option `--verify`.

use std::collections::BTreeSet;

use crate::app::App;
use crate::chunks::read;
use crate::error::Error;
use crate::options::Options;
use crate::tables::{chunks, contents};

/// Reads all chunks, and prints each version that has a damaged one. The next upload of a damaged chunk replaces it.
///
/// # Errors
///
/// Returns an error if a version is damaged or unreadable, or if the database is missing or not available.
pub async fn verify(options: &Options) -> Result<(), common::Error> {
    options.service.require_store("files").await?;
    let app = App::open(options).await?;

    let (mut last, mut checked, mut damaged) = (String::new(), 0_u64, BTreeSet::new());
    while let page = chunks::after(&app.store, &last).await?
        && !page.is_empty()
    {
        for (object, owner, hash, state) in page {
            // A bad sector gives an error instead of wrong bytes. If the error passes, the next run clears the mark.
            let chunk = read(&app.objects, &object, &hash).await;
            if let Err(Error::Unavailable(error)) = &chunk {
                eprintln!("cannot read {object}: {error}");
            }
            let is_damaged = chunk.is_err();
            if is_damaged != (state == "damaged") {
                chunks::set_damaged(&app.store, &object, is_damaged).await?;
            }
            if is_damaged {
                for (path, version) in contents::users(&app.store, &owner, &hash).await? {
                    if damaged.insert((owner.clone(), version)) {
                        println!("damaged: {owner} {path} (version {version})");
                    }
                }
            }
            (last, checked) = (object, checked + 1);
        }
    }
    if !damaged.is_empty() {
        return Err(format!("damaged versions: {}", damaged.len()).into());
    }
    println!("no version is damaged; chunks checked: {checked}");
    Ok(())
}
