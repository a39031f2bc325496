//! Newtypes for names and ids.

use std::fmt;

use common::accounts::random_token;
use common::db;
use common::objects::{Layout, is_hex};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::hash::Hash;

macro_rules! text_id {
    ($(#[$attribute:meta])* $name:ident) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub(crate) struct $name(pub(crate) String);

        db::newtype!($name(String));

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

db::id!(
    /// The number of a change. Each tree counts from 1.
    pub(crate) Version
);

impl Version {
    pub(crate) const MAX: Self = Self(i64::MAX);
}

impl Default for Version {
    /// Returns the version of an empty tree.
    fn default() -> Self {
        Self(0)
    }
}

text_id!(
    /// The name of the account that a tree belongs to.
    Owner
);

text_id!(
    /// Names a list of chunks, and is its `ETag`. It is empty for everything but a file.
    ContentId
);

impl ContentId {
    /// Returns the first half of the hash of all hashes. With both halves, litmus truncates its `If` header.
    pub(crate) fn of<'a>(chunks: impl Iterator<Item = &'a Hash>) -> Self {
        let all = chunks.fold(Sha256::new(), |all, chunk| all.chain_update(chunk.as_str()));
        Self(hex::encode(&all.finalize()[..16]))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

text_id!(
    /// Names an unfinished upload.
    UploadId
);

impl UploadId {
    /// Returns the id shared by all uploads whose clients send single chunks, so that any device can resume them.
    pub(crate) fn chunked() -> Self {
        Self::default()
    }

    pub(crate) fn random() -> Self {
        Self(random_token())
    }
}

text_id!(
    /// The name of the object of a chunk.
    ObjectName
);

impl ObjectName {
    pub(crate) const LAYOUT: Layout = Layout {
        system: "files",
        is_own: |parts| {
            let [_owner, start, file] = parts else { return false };
            let Some((hash, token)) = file.split_once('-') else { return false };
            is_hex(hash, 64) && hash[..2] == **start && is_hex(token, 32)
        },
    };

    /// With the random part, a chunk that returns while its old object is being deleted gets another object.
    pub(crate) fn random(owner: &Owner, hash: &Hash) -> Self {
        Self(format!("{owner}/{}/{hash}-{}", &hash.as_str()[..2], random_token()))
    }
}

text_id!(
    /// The secret in a share link.
    LinkToken
);

text_id!(
    /// The URI that names a lock.
    LockToken
);

impl LockToken {
    /// Returns a UUID of version 4, as RFC 4918 recommends.
    pub(crate) fn random() -> Self {
        let hex = random_token();
        let groups = (&hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..32]);
        Self(format!("urn:uuid:{}-{}-4{}-8{}-{}", groups.0, groups.1, groups.2, groups.3, groups.4))
    }
}
