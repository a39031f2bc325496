//! The database has only keyed hashes of users and of rare phrases (pseudonymization).
//!
//! The key is not in the database, so whoever gets a copy of the database cannot find a phrase or
//! an address by brute force. The same secret serves as the operator's API key.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use common::{ApiKey, Error, db, text_file};
use sha2::{Digest, Sha256};
use tempfile::NamedTempFile;

use crate::options::Options;
use crate::text::Form;

/// The minimum length of the secret, in bytes.
const MIN_LEN: usize = 16;

db::id!(
    /// The hash of a phrase after [`clean`](crate::text::clean) has been applied to it.
    pub(crate) PhraseId
);

db::id!(
    /// The hash of a phrase's normalized [`Form`]. All spellings of the phrase have the same hash.
    pub(crate) FormId
);

db::id!(
    /// The hash of a user's cookie or address. The hash differs for each phrase, so the database
    /// does not show which searches come from the same user.
    pub(crate) Pseudonym
);

/// What the database stores about a blocked phrase. The text itself is not stored.
pub(crate) struct Block {
    pub(crate) form: FormId,
    /// The length of the phrase's [`Form`], in bytes.
    pub(crate) length: usize,
}

db::from_row!(Block { form, length });

#[derive(Clone)]
pub(crate) struct Secret(Arc<str>);

impl Secret {
    /// Returns the secret from `--api-key`, or else from the `key` file in the data directory.
    /// Creates that file if it is needed and does not exist.
    pub(crate) fn open(options: &Options) -> Result<Self, Error> {
        let secret = match &options.api_key {
            Some(secret) => secret.clone(),
            None => read_or_create(&options.service.data)?,
        };

        let length = secret.len();
        if length < MIN_LEN {
            return Err(format!("the key has {length} bytes, expected at least {MIN_LEN}").into());
        }
        Ok(Self(secret.into()))
    }

    pub(crate) fn api_key(&self) -> ApiKey {
        ApiKey::new("operator", &self.0)
    }

    /// Returns a fingerprint that the database stores, so that a node with a different secret is
    /// detected.
    pub(crate) fn fingerprint(&self) -> i64 {
        self.hash("key")
    }

    pub(crate) fn phrase(&self, text: &str) -> PhraseId {
        PhraseId(self.hash(text))
    }

    /// Hashes a phrase's normalized text (the `letters` field of a [`Form`]), or a substring of
    /// that text.
    pub(crate) fn form(&self, letters: &str) -> FormId {
        FormId(self.hash(letters))
    }

    /// Returns the hash that all spellings of a search share.
    pub(crate) fn form_of(&self, text: &str) -> FormId {
        self.form(&Form::of(text).letters)
    }

    /// Returns the ways in which a block of this text can be stored. A new block is the first.
    pub(crate) fn blocks(&self, text: &str) -> [Block; 3] {
        Form::of_block(text)
            .map(|Form { letters, .. }| Block { form: self.form(&letters), length: letters.len() })
    }

    /// Returns a user's pseudonym for one phrase. `user` is the user's cookie or network address.
    pub(crate) fn pseudonym(&self, user: &str, phrase: PhraseId) -> Pseudonym {
        Pseudonym(self.hash(&format!("{phrase}\0{user}")))
    }

    fn hash(&self, text: &str) -> i64 {
        let keyed = Sha256::new().chain_update(&*self.0).chain_update([0]);
        let hash = keyed.chain_update(text).finalize();
        i64::from_be_bytes(std::array::from_fn(|at| hash[at]))
    }
}

fn read_or_create(directory: &Path) -> Result<String, Error> {
    let path = directory.join("key");
    if !path.exists() {
        fs::create_dir_all(directory)?;

        // Write the key to a temporary file, which only its owner can read.
        let mut file = NamedTempFile::new_in(directory)?;
        write!(file, "{:016x}{:016x}", getrandom::u64()?, getrandom::u64()?)?;
        file.as_file().sync_all()?;

        // This fails if another node has just created the key. That is fine, because we then read
        // that node's key.
        drop(file.persist_noclobber(&path));
    }
    Ok(text_file::read(&path)?.trim().to_owned())
}
