//! The secret of the system. It allows commands, and it turns people and phrases into numbers that are
//! useless without it.

use std::fs;
use std::io::Write;

use common::Error;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use sha2::{Digest, Sha256};
use tempfile::NamedTempFile;

use crate::options::Options;

/// The shortest secret, in bytes.
const MIN_LEN: usize = 16;

/// The secret of the system.
#[derive(Clone)]
pub(crate) struct Key(String);

impl Key {
    /// Returns the key of the options, or that of the data folder, which it creates.
    pub(crate) fn open(options: &Options) -> Result<Self, Error> {
        let path = options.service.data.join("key");
        let key = if let Some(key) = &options.api_key {
            key.clone()
        } else {
            if !path.exists() {
                fs::create_dir_all(&options.service.data)?;
                // Only its owner can read a temporary file.
                let mut file = NamedTempFile::new_in(&options.service.data)?;
                write!(file, "{:016x}{:016x}", getrandom::u64()?, getrandom::u64()?)?;
                file.as_file().sync_all()?;
                // Fails if another node has just created the key.
                drop(file.persist_noclobber(&path));
            }
            fs::read_to_string(path)?.trim().to_owned()
        };
        if key.len() < MIN_LEN {
            return Err(
                format!("the key has {} bytes, expected at least {MIN_LEN}", key.len()).into()
            );
        }
        Ok(Self(key))
    }

    /// Returns a number that stands for a text. Without the key, nobody can find out the text by trying.
    pub(crate) fn hash(&self, text: &str) -> i64 {
        let hash =
            Sha256::new().chain_update(&self.0).chain_update([0]).chain_update(text).finalize();
        i64::from_be_bytes(std::array::from_fn(|at| hash[at]))
    }

    /// Returns the hash of a cookie or an address. It differs for each phrase, so the database does not show which
    /// searches come from the same person.
    pub(crate) fn person(&self, sign: &str, phrase: i64) -> i64 {
        self.hash(&format!("{phrase}\0{sign}"))
    }

    /// Returns whether a request contains the key.
    pub(crate) fn allows(&self, headers: &HeaderMap) -> bool {
        let given = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let given = given.and_then(|value| value.strip_prefix("Bearer "));
        // Comparing hashes does not show how much of the key is right.
        given.is_some_and(|given| self.hash(given) == self.hash(&self.0))
    }
}
