//! The marker file (the *mark*) that says which database owns the objects.
//!
//! A system deletes the objects that its database does not refer to. That is only safe for one database: a restored
//! backup knows nothing of the files that the running system has stored since.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::TryStreamExt;
use object_store::{ObjectStoreExt, PutMode};
use serde::{Deserialize, Serialize};

use super::calls::OWNED;
use super::{ObjectError, Objects, Result, Shared, blocking, directory};
use crate::Error;
use crate::db::Identity;

/// The name of the mark. No method of [`Objects`] reads, lists, or changes it.
pub const MARK: &str = ".owner.json";

/// The value of `--take-over-objects` for a location without a mark.
const UNMARKED: &str = "unmarked";

#[derive(Debug, Serialize, Deserialize)]
struct Mark {
    /// The value of `--take-over-objects`. It changes with each owner, so an option that stays in a script is harmless.
    id: String,
    system: String,
    database: String,
    /// `None` in a backup, whose objects belong to the first database that is restored with them.
    owner: Option<Owner>,
}

/// One copy of a database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    epoch: String,
    /// Tells a plain copy, which has the same epoch, from the original.
    place: String,
}

impl Owner {
    pub(super) fn new(database: &Identity, directory: Option<&Path>) -> Self {
        // A SQLite file and the objects next to it are moved and copied together.
        let neighbors = directory.and_then(Path::parent);
        let relative = neighbors.and_then(|it| Path::new(&database.place).strip_prefix(it).ok());
        let place = match relative {
            Some(file) if file.components().count() == 1 => file.display().to_string(),
            _ => database.place.clone(),
        };

        Self { epoch: database.epoch.clone(), place }
    }
}

/// Gives a copy of a directory of objects to the database that will be restored with it. A backup calls it for each
/// directory that it has copied. Does nothing if the directory has no mark.
///
/// # Errors
///
/// Returns an error if the mark cannot be read or written.
pub fn release_copy(directory: &Path) -> io::Result<()> {
    let path = directory.join(MARK);
    let mark: Mark = match std::fs::read(&path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(());
        }
        json => serde_json::from_slice(&json?)?,
    };

    let mut file = std::fs::File::create(path)?;
    file.write_all(&serde_json::to_vec_pretty(&Mark { owner: None, ..mark })?)?;
    file.sync_all()
}

impl Objects {
    /// Marks the location if this database may own it, and fails if it may not use it at all.
    ///
    /// `is_upgrade` says that the location is the system's own directory within the data directory, and that an older
    /// version has used this database. A newer database cannot have stored anything without a mark.
    pub(super) async fn claim(
        &self,
        database: &Identity,
        take_over: Option<&str>,
        is_upgrade: bool,
    ) -> Result<(), Error> {
        let Shared { layout, owner, .. } = &*self.0;
        let own = Mark {
            id: format!("{:016x}", RandomState::new().hash_one(())),
            system: layout.system.to_owned(),
            database: database.id.clone(),
            owner: owner.clone(),
        };

        if self.read_mark().await?.is_none() {
            let obstacle =
                if take_over == Some(UNMARKED) { None } else { self.obstacle(is_upgrade).await? };

            // Another node may have marked the location and stored that object just now.
            if let Some(name) = obstacle
                && self.read_mark().await?.is_none()
            {
                return Err(format!(
                    "it contains {name:?}, but no mark. Check --data and --store, or choose an empty location. If it \
                     holds the objects of this database, start once with `--take-over-objects {UNMARKED}`"
                )
                .into());
            }
            self.write_mark(&own, PutMode::Create).await?;
        }

        let mark = self.read_mark().await?.ok_or("its mark has disappeared")?;
        let is_same_database = mark.database == own.database;
        let is_released = is_same_database && mark.owner.is_none();
        let option = format!("--take-over-objects {}", mark.id);

        if mark.system != own.system {
            return Err(format!("it belongs to the system {:?}", mark.system).into());
        } else if is_released || take_over == Some(&mark.id) {
            self.write_mark(&own, PutMode::Overwrite).await?;
        } else if !is_same_database {
            return Err(format!(
                "it belongs to another database. Check --data and --store. If that database is permanently gone, start \
                 once with `{option}`"
            )
            .into());
        } else if mark.owner != own.owner {
            tracing::warn!(
                "this database is a copy of the one that owns the objects, so it deletes and replaces none. If the \
                 original is permanently gone, start once with `{option}`"
            );
        }

        self.probe().await?;
        tokio::spawn(monitor(Arc::downgrade(&self.0)));
        Ok(())
    }

    /// Fails unless this database owns the objects now. Another one may have taken them over since the start.
    pub(super) async fn check_owner(&self) -> Result<()> {
        if self.0.owner.is_some() {
            self.probe().await?;
        }
        if self.is_owned() { Ok(()) } else { Err(ObjectError::NotOwner) }
    }

    /// Reads the mark, which shows both whether the storage works and who owns it.
    async fn probe(&self) -> Result<()> {
        let mark = self.read_mark().await.and_then(|mark| {
            mark.ok_or_else(|| io::Error::other("the mark is missing: is the disk mounted?").into())
        });
        self.0.calls.set_is_up(mark.is_ok());

        let is_owned = mark?.owner == self.0.owner;
        self.0.is_owned.store(is_owned, Ordering::Relaxed);
        OWNED.get_or_create(&[("system", self.0.layout.system)]).set(is_owned.into());
        Ok(())
    }

    /// Returns a name that forbids marking the location. Only in an upgrade can the system tell that objects
    /// with its own names are not those of another installation.
    async fn obstacle(&self, is_upgrade: bool) -> Result<Option<String>> {
        let layout = self.0.layout;
        match self.0.directory.clone() {
            Some(root) => {
                let is_obstacle = move |name: &str| !(is_upgrade && layout.contains(name));
                blocking(move || directory::find(&root, is_obstacle)).await
            }
            None => Ok(self.list("").try_next().await?.map(|entry| entry.name)),
        }
    }

    async fn read_mark(&self) -> Result<Option<Mark>> {
        let read = async { self.0.store.get(&MARK.into()).await?.bytes().await };

        match self.0.calls.run("probe", read).await {
            Err(ObjectError::NotFound(_)) => Ok(None),
            json => serde_json::from_slice(&json?)
                .map_err(|error| io::Error::other(format!("{MARK} is damaged: {error}")).into()),
        }
    }

    async fn write_mark(&self, mark: &Mark, mode: PutMode) -> Result<()> {
        let json = serde_json::to_vec_pretty(mark).map_err(io::Error::from)?;
        let write = async {
            match self.0.store.put_opts(&MARK.into(), json.into(), mode.into()).await {
                Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => Ok(()),
                Err(error) => Err(error),
            }
        };
        self.0.calls.run("put", write).await
    }
}

/// Probes the storage as long as it has handles, so that the metrics are current without traffic.
async fn monitor(shared: Weak<Shared>) {
    let mut is_up = true;
    loop {
        tokio::time::sleep(Duration::from_secs(if is_up { 3 } else { 1 })).await;

        let Some(shared) = shared.upgrade() else { return };
        let objects = Objects(shared);
        is_up = objects.probe().await.is_ok() && objects.is_up();
    }
}
