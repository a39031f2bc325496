//! SHA-256, which names chunks and contents.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::error::{Error, Result};

/// A hash as 64 lowercase hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Hash(String);

impl Hash {
    /// Hashes a chunk on another thread, because that takes milliseconds.
    pub(crate) async fn of_chunk(chunk: Bytes) -> Result<Self> {
        Ok(tokio::task::spawn_blocking(move || Self(hex::encode(Sha256::digest(chunk)))).await?)
    }

    /// Returns the name of the content with these chunks, which is also its `ETag`: the first half of the hash of
    /// all their digits. With both halves, litmus cuts off its header `If`.
    pub(crate) fn of_list(chunks: &[Self]) -> String {
        let all = chunks.iter().fold(Sha256::new(), |all, chunk| all.chain_update(&chunk.0));
        hex::encode(&all.finalize()[..16])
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
