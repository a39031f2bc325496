//! Links that let everybody read a file or a folder.

use common::Store;
use common::accounts::{is_name, random_token};
use serde::Serialize;

use super::write::{Write, query, rows};
use crate::error::{Error, Result};
use crate::path::FilePath;

const MAX_SHARES: usize = 1000;

#[derive(Serialize)]
pub(crate) struct Share {
    path: String,
    url: String,
}

impl From<(String, String)> for Share {
    fn from((path, token): (String, String)) -> Self {
        Self { path, url: format!("/s/{token}") }
    }
}

const ALL: &str = "select path, token from shares where owner = $1 order by path";

impl Write<'_> {
    /// Returns the link of a path, and creates it if necessary.
    pub(crate) async fn share(&mut self, path: &FilePath) -> Result<Share> {
        self.get(path).await?.ok_or(Error::NotFound)?;
        let insert = self.query(
            "insert into shares(owner, path, token) values ($1, $2, $3) \
             on conflict(owner, path) do update set token = shares.token returning path, token",
        );
        let share: Option<(String, String)> =
            self.rows(insert.bind(path.as_str()).bind(random_token())).await?.pop();
        if self.rows::<(String, String)>(self.query(ALL)).await?.len() > MAX_SHARES {
            return Err(Error::TooLarge { field: "shares", limit: MAX_SHARES, unit: "links" });
        }
        share.map(Share::from).ok_or(Error::NotFound)
    }

    pub(crate) async fn revoke(&mut self, path: &FilePath) -> Result<()> {
        let delete = self.query("delete from shares where owner = $1 and path = $2");
        match self.execute(delete.bind(path.as_str())).await? {
            0 => Err(Error::NotFound),
            _ => Ok(()),
        }
    }
}

pub(crate) async fn all(store: &Store, owner: &str) -> Result<Vec<Share>> {
    let shares: Vec<(String, String)> = rows(store, query(ALL, owner)).await?;
    Ok(shares.into_iter().map(Share::from).collect())
}

/// Returns the owner and the path of a link.
pub(crate) async fn find(store: &Store, token: &str) -> Result<(String, FilePath)> {
    // PostgreSQL fails for a text with the character 0.
    if !is_name(token) {
        return Err(Error::NotFound);
    }
    let select = query("select owner, path from shares where token = $1", token);
    let (owner, path) = rows(store, select).await?.pop().ok_or(Error::NotFound)?;
    Ok((owner, FilePath::stored(path)))
}
