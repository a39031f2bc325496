//! The demo password and the tokens. They must stay the same after a restart, because the systems
//! persist some of them. The first start therefore stores each secret in a file.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::{fs, io};

use common::Error;
use rand::distr::{Alphanumeric, SampleString};
use tempfile::NamedTempFile;

use crate::catalog::{CALLS, CATALOG, PAGE, WITH_ACCOUNTS};

pub(crate) struct Secrets {
    /// The password of the accounts `ada` and `bob` in the systems that have accounts.
    pub(crate) password: String,
    /// The API key for `shortener` and `suggest`, which have no accounts.
    pub(crate) api_key: String,
    /// The token that authorizes the buttons on the arcade's web page, and access to the gateway's
    /// console.
    pub(crate) operator: String,
    /// The tokens with which one system calls another, keyed by the caller's name.
    pub(crate) callers: BTreeMap<&'static str, String>,
    /// For each of the gateway's clusters, the token with which a system registers there. If all
    /// clusters shared one token, a system could register in another system's cluster and receive
    /// that system's requests.
    pub(crate) clusters: BTreeMap<&'static str, String>,
    /// For each system that has accounts, the token with which the arcade requests single sign-on
    /// tickets from that system.
    pub(crate) tickets: BTreeMap<&'static str, String>,
}

impl Secrets {
    pub(crate) fn open(directory: &Path) -> Result<Self, Error> {
        let secret = |name: &str| {
            let path = directory.join(name);
            read_or_create(directory, &path)
                .map_err(|error| format!("cannot use the secret {}: {error}", path.display()))
        };

        let clusters = CATALOG.iter().map(|entry| entry.name).chain([PAGE]);
        let clusters = clusters.map(|name| Ok((name, secret(&format!("register-{name}"))?)));
        let callers =
            CALLS.iter().map(|(from, to)| Ok((*from, secret(&format!("{from}-to-{to}"))?)));
        let tickets =
            WITH_ACCOUNTS.iter().map(|name| Ok((*name, secret(&format!("tickets-{name}"))?)));

        Ok(Self {
            password: secret("password")?,
            api_key: secret("api-key")?,
            operator: secret("operator")?,
            callers: callers.collect::<Result<_, String>>()?,
            tickets: tickets.collect::<Result<_, String>>()?,
            clusters: clusters.collect::<Result<_, String>>()?,
        })
    }
}

fn read_or_create(directory: &Path, path: &Path) -> io::Result<String> {
    if !path.exists() {
        fs::create_dir_all(directory)?;
        // `NamedTempFile` creates a file that only its owner can read, which is what a secret
        // needs.
        let mut file = NamedTempFile::new_in(directory)?;
        file.write_all(Alphanumeric.sample_string(&mut rand::rng(), 20).as_bytes())?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
    }

    let secret = fs::read_to_string(path)?.trim().to_owned();
    if secret.is_empty() || !secret.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(io::Error::other("expected letters and digits"));
    }
    Ok(secret)
}
