//! The marker file (the *mark*) that says which database owns the objects.
//!
//! A system deletes the objects that its database does not refer to. That is only safe for one database: a restored
//! backup knows nothing of the files that the running system has stored since.
//!
//! The database also remembers its location. Otherwise, it would take an empty mount point for a first start.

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
use crate::db::{Db, DbError, Identity, sql};

/// The name of the mark. No method of [`Objects`] reads, lists, or changes it.
pub const MARK: &str = ".owner.json";

/// The value of `--take-over-objects` for a location without a mark.
const UNMARKED: &str = "unmarked";

#[derive(Debug, Serialize, Deserialize)]
struct Mark {
    /// The value of `--take-over-objects`. It changes with each owner, so an option that stays in a script is harmless.
    id: String,
    /// The random id by which the database knows this location. It stays the same if the objects are moved or restored.
    location: String,
    system: String,
    database: String,
    /// `None` in a backup, whose objects belong to the first database that is restored with them.
    owner: Option<Owner>,
}

impl Mark {
    fn parse(json: &[u8]) -> io::Result<Self> {
        serde_json::from_slice(json).map_err(|error| {
            io::Error::other(format!(
                "{MARK} is damaged or has an older format ({error}). Choose an empty location, or restore that file"
            ))
        })
    }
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
    let mark = match std::fs::read(&path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(());
        }
        json => Mark::parse(&json?)?,
    };

    let mut file = std::fs::File::create(path)?;
    file.write_all(&serde_json::to_vec_pretty(&Mark { owner: None, ..mark })?)?;
    file.sync_all()
}

impl Objects {
    /// Marks the location if this database may own it, and fails if it may not use it at all.
    pub(super) async fn claim(&self, db: &Db, take_over: Option<&str>) -> Result<(), Error> {
        let Shared { layout, owner, .. } = &*self.0;
        let mut own = Mark {
            id: random_id(),
            location: random_id(),
            system: layout.system.to_owned(),
            database: db.identity().id,
            owner: owner.clone(),
        };

        let is_unmarked = self.read_mark().await?.is_none();
        if is_unmarked {
            // Another node may have marked the location and caused the objection just now.
            if let Err(objection) = self.check_unmarked(db, take_over).await
                && self.read_mark().await?.is_none()
            {
                return Err(objection);
            }
            self.write_mark(&own, PutMode::Create).await?;
        } else if take_over == Some(UNMARKED) {
            tracing::warn!(
                "remove `--take-over-objects {UNMARKED}`: with it, a disk that is not mounted goes unnoticed"
            );
        }

        let mark = self.read_mark().await?.ok_or("its mark has disappeared")?;
        let is_taken_over = take_over == Some(&mark.id);
        let option = format!("--take-over-objects {}", mark.id);
        if mark.system != own.system {
            return Err(
                format!("it belongs to the system {:?}. Check --objects", mark.system).into()
            );
        }
        if mark.database != own.database && !is_taken_over {
            return Err(format!(
                "it belongs to another database. Check --objects, --data, and --store. If that database is permanently \
                 gone, start once with `{option}`"
            )
            .into());
        }

        let may_move = is_taken_over || (is_unmarked && take_over == Some(UNMARKED));
        own.location = remember_location(db, &mark, may_move).await?;
        if own.location != mark.location {
            return Err(format!(
                "this database keeps its objects in another location. Give all nodes the same --objects. To use this \
                 location instead, start once with `{option}`"
            )
            .into());
        }

        if is_taken_over || mark.owner.is_none() {
            self.write_mark(&own, PutMode::Overwrite).await?;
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

    /// Fails if the directory has lost its mark. A write would then land under the mount point, and
    /// vanish with the next mount.
    pub(super) async fn check_mounted(&self) -> Result<()> {
        if self.0.directory.is_none() || self.0.owner.is_none() {
            return Ok(());
        }
        self.require_mark().await.map(drop)
    }

    /// Reads the mark, which shows both whether the storage works and who owns it.
    async fn probe(&self) -> Result<()> {
        let mark = self.require_mark().await;
        self.0.calls.set_is_up(mark.is_ok());

        let is_owned = mark?.owner == self.0.owner;
        self.0.is_owned.store(is_owned, Ordering::Relaxed);
        OWNED.get_or_create(&[("system", self.0.layout.system)]).set(is_owned.into());
        Ok(())
    }

    /// Fails unless this location, which has no mark, may get one.
    async fn check_unmarked(&self, db: &Db, take_over: Option<&str>) -> Result<(), Error> {
        check_new_location(db, self.0.layout.system, take_over).await?;
        if take_over == Some(UNMARKED) {
            return Ok(());
        }

        // Even a name of the layout may be that of another installation.
        let content = match self.0.directory.clone() {
            Some(root) => blocking(move || directory::any_file(&root)).await?,
            None => self.list("").try_next().await?.map(|entry| entry.name),
        };
        let Some(name) = content else { return Ok(()) };
        Err(format!(
            "it contains {name:?}, but no mark. Check --data and --store, or choose an empty location. If it holds the \
             objects of this database, start once with `--take-over-objects {UNMARKED}`"
        )
        .into())
    }

    async fn require_mark(&self) -> Result<Mark> {
        let mark = self.read_mark().await?;
        mark.ok_or_else(|| io::Error::other("the mark is missing: is the disk mounted?").into())
    }

    async fn read_mark(&self) -> Result<Option<Mark>> {
        let read = async { self.0.store.get(&MARK.into()).await?.bytes().await };

        match self.0.calls.run("probe", read).await {
            Err(ObjectError::NotFound(_)) => Ok(None),
            json => Ok(Some(Mark::parse(&json?)?)),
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

/// Fails if the database already has a location, unless the operator wants another one.
pub(super) async fn check_new_location(
    db: &Db,
    system: &str,
    take_over: Option<&str>,
) -> Result<(), Error> {
    if take_over == Some(UNMARKED) || known_location(db, system).await?.is_none() {
        return Ok(());
    }
    Err(format!(
        "it has no mark, but this database has already marked a location. Mount the disk, or give all nodes the same \
         --objects. If the objects are lost, or were moved here without {MARK}, start once with \
         `--take-over-objects {UNMARKED}`"
    )
    .into())
}

async fn known_location(db: &Db, system: &str) -> Result<Option<String>, DbError> {
    db.optional(sql!("select location from object_locations where system = :system", system)).await
}

/// Stores the location of a mark if the database has none or `may_move`. Returns the location that it has afterward, so
/// of two nodes that start concurrently with different locations, only one succeeds.
async fn remember_location(db: &Db, mark: &Mark, may_move: bool) -> Result<String, DbError> {
    let Mark { system, location, .. } = mark;
    if !may_move && let Some(known) = known_location(db, system).await? {
        return Ok(known);
    }

    let upsert = sql!(
        "insert into object_locations(system, location) values (:system, :location)
         on conflict(system) do update
         set location = case when :may_move = 1 then excluded.location else object_locations.location end
         returning location",
        system,
        location,
        may_move
    );
    db.with_disk_reserve(0).one(upsert).await
}

fn random_id() -> String {
    format!("{:016x}", RandomState::new().hash_one(()))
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
