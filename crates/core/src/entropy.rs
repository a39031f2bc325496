//! Random values that must differ between processes or stay secret.
//!
//! [`Random`](crate::internal::Random) cannot provide them, because its state is in memory: a fork
//! or a snapshot of the machine copies it, and a simulation sets it.

#[cfg(not(target_os = "unknown"))]
pub use std::hash::RandomState;

#[cfg(target_os = "unknown")]
pub use web::RandomState;

/// Returns 64 random bits from the operating system, or from the browser, for an id or a token.
///
/// # Panics
///
/// Panics if the operating system cannot provide random numbers, as `HashMap::new` does.
pub fn random_id() -> u64 {
    getrandom::u64().expect("the operating system should provide random numbers")
}

#[cfg(target_os = "unknown")]
mod web {
    use std::hash::BuildHasher;

    /// The hasher for keys that an attacker can choose.
    ///
    /// In a browser, the standard library has no source of randomness, so its own `RandomState`
    /// has the same seed in every run. ahash asks JavaScript for its seed.
    #[derive(Clone, Debug, Default)]
    pub struct RandomState(ahash::RandomState);

    impl RandomState {
        /// Creates a hasher with a secret seed.
        pub fn new() -> Self {
            Self::default()
        }
    }

    impl BuildHasher for RandomState {
        type Hasher = ahash::AHasher;

        fn build_hasher(&self) -> Self::Hasher {
            self.0.build_hasher()
        }
    }
}
