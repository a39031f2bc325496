//! The SHA-256 hashes that identify chunks.

use std::fmt;

use bytes::Bytes;
use common::db;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::error::{Error, Result};

/// The largest chunk that is hashed on the current thread. Up to this size, hashing is faster than
/// handing the work to another thread.
const MAX_QUICK_BYTES: usize = 32 << 10;

/// A hash as 64 lowercase hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Hash(String);

db::newtype!(Hash(String));

impl Hash {
    /// Hashes a chunk, on another thread if it is large.
    pub(crate) async fn of(chunk: Bytes) -> Result<Self> {
        let is_quick = chunk.len() <= MAX_QUICK_BYTES;
        let hash = move || Self(hex::encode(Sha256::digest(chunk)));
        Ok(if is_quick { hash() } else { tokio::task::spawn_blocking(hash).await? })
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Hash {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        if text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            return Ok(Self(text));
        }
        Err(Error::invalid("hash", "SHA-256 as 64 lowercase hexadecimal digits"))
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
