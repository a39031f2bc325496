//! Argon2 with a pool of reused memory.
//!
//! Computing a hash needs 19 MiB. If each hash allocated its own memory, the allocator would keep
//! the freed memory for every thread that has ever hashed, and a few dozen sign-ins would add more
//! than 100 MB to the process.

use argon2::password_hash::phc::{Output, ParamsString, Salt};
use argon2::{Algorithm, Argon2, Block, Params, PasswordHash, Version};
use parking_lot::Mutex;

use crate::Error;

/// The memory buffers that are free for reuse after a hash was computed. There are never more
/// buffers than the largest number of hashes that were computed concurrently.
static FREE_MEMORY: Mutex<Vec<Vec<Block>>> = Mutex::new(Vec::new());

/// Returns the hash of a password with a new salt, as a string in the PHC format.
pub(super) fn hash(password: &str) -> Result<String, Error> {
    let mut salt = [0; 16];
    getrandom::fill(&mut salt)?;

    let hash = PasswordHash {
        algorithm: Algorithm::Argon2id.ident(),
        version: Some(Version::V0x13.into()),
        params: ParamsString::try_from(&Params::DEFAULT)?,
        salt: Some(Salt::new(&salt)?),
        hash: Some(derive(password, &salt, Params::DEFAULT)?),
    };
    Ok(hash.to_string())
}

/// Returns whether `password` matches the `stored` hash.
pub(super) fn verify(password: &str, stored: &str) -> Result<bool, Error> {
    let stored = PasswordHash::new(stored)?;
    let salt = stored.salt.ok_or("the stored hash has no salt")?;

    // `Output` compares in constant time.
    Ok(Some(derive(password, &salt, Params::try_from(&stored)?)?) == stored.hash)
}

fn derive(password: &str, salt: &[u8], params: Params) -> Result<Output, Error> {
    let mut memory = FREE_MEMORY.lock().pop().unwrap_or_default();
    memory.resize(params.block_count(), Block::new());

    let mut output = [0; Params::DEFAULT_OUTPUT_LEN];
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    argon2.hash_password_into_with_memory(password.as_bytes(), salt, &mut output, &mut memory)?;

    FREE_MEMORY.lock().push(memory);
    Ok(Output::new(&output)?)
}

#[cfg(test)]
mod tests {
    use argon2::{PasswordHasher, PasswordVerifier};

    use super::*;

    #[test]
    fn hashing_with_reused_memory_is_compatible_with_the_argon2_crate() {
        let theirs = Argon2::default().hash_password(b"right").unwrap().to_string();
        assert!(!verify("wrong", &theirs).unwrap());
        assert!(verify("right", &theirs).unwrap());

        let ours = hash("right").unwrap();
        Argon2::default().verify_password(b"right", ours.as_str()).unwrap();
    }
}
