//! The `--backup` option, which copies the database and the files, even while the system is
//! running.
//!
//! * **It is atomic.** The copy is written to `TARGET.incomplete`, and is renamed at the end. A
//!   system refuses to start from an incomplete copy.
//! * **It checks itself.** The copy of the database must be intact, and each object that it refers
//!   to must be there. A system lists those objects in the SQL view `referenced_objects(name)`,
//!   where a name can also be a prefix.
//! * **It says what it leaves out**, in its output and in the file `BACKUP.txt`.

mod database;
mod directory;

use std::collections::HashSet;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use self::database::Database;
pub(crate) use self::database::checkpoint;
pub(crate) use self::directory::refuse_incomplete;
use self::directory::{Incomplete, copy_tree, entries};
use crate::Error;

const REPORT: &str = "BACKUP.txt";

/// The extensions of SQLite's files, which are only consistent if SQLite itself copies them.
const DATABASE_FILES: [&str; 4] = ["db", "db-wal", "db-shm", "db-nodes"];

/// Where a system keeps its data.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// The name of the system, such as `files`.
    pub system: String,
    /// The value of `--data`.
    pub data: PathBuf,
    /// The value of `--store`.
    pub store: Option<String>,
    /// The value of `--objects`.
    pub objects: Option<String>,
}

/// The report on what a backup contains and leaves out.
#[derive(Default)]
struct Report {
    text: String,
    /// The number of objects that the live database refers to, but that are missing from both the
    /// backup and the original data.
    lost: usize,
}

impl Source {
    /// Copies the data to the new directory `target`, and returns what the backup contains and
    /// leaves out.
    ///
    /// # Errors
    ///
    /// Returns an error without creating `target` if `target` already exists, if there is no
    /// database, or if a copy fails or is damaged. If objects are missing from the source itself,
    /// this also returns an error, but keeps the backup of everything else.
    pub async fn back_up(&self, target: &Path) -> Result<String, Error> {
        let write = async {
            let incomplete = Incomplete::create(target, &self.directories())?;
            let report = self.copy_to(incomplete.path()).await?;
            fs::write(incomplete.path().join(REPORT), &report.text)?;
            incomplete.finish()?;
            Ok::<_, Error>(report)
        };

        let target = target.display();
        let Report { text, lost } =
            write.await.map_err(|error| format!("cannot back up to {target}: {error}"))?;
        if lost > 0 {
            return Err(format!("{target} was written, but lacks {lost} objects\n{text}").into());
        }
        Ok(text)
    }

    async fn copy_to(&self, target: &Path) -> Result<Report, Error> {
        let database = Database::find(self)?;
        let copy = database.copy_to(target, self).await?;

        let mut report = Report::default();
        writeln!(report.text, "database: {}, checked", copy.name)?;

        // Copy the objects after the database. Systems store an object before the row that refers
        // to it, so the objects that the database copy refers to have all been stored by now.
        let objects = target.join(self.objects_name());
        self.copy_files(&database, target, &objects, &mut report)?;

        match (self.objects.as_deref(), copy.objects) {
            (Some(url), _) if url.contains("://") => {
                let advice = "back them up with the tools of the storage";
                writeln!(report.text, "left out: the objects in {url}; {advice}")?;
            }
            (_, Some(names)) => check_objects(&names, &objects, &database, &mut report).await?,
            _ if objects.exists() => writeln!(report.text, "objects: copied, but not checked")?,
            _ => {}
        }

        Ok(report)
    }

    /// Copies the objects to where the system will look for them when it is started with
    /// `--data TARGET`. Then copies the other files.
    fn copy_files(
        &self,
        database: &Database,
        target: &Path,
        objects: &Path,
        report: &mut Report,
    ) -> Result<(), Error> {
        let mut left_out = Vec::new();

        let source = self.objects_directory().and_then(|path| path.canonicalize().ok());
        if let Some(source) = &source {
            copy_tree(source, objects, &mut left_out)?;
            #[cfg(feature = "objects")]
            crate::objects::release_copy(objects)?;
        } else if let (Some(_), Some(path)) = (&self.objects, self.objects_directory()) {
            return Err(format!("the directory {} does not exist", path.display()).into());
        }

        for path in entries(&self.data)? {
            let name = path.file_name().unwrap_or_default();
            let is_objects = source.is_some() && path.canonicalize().ok() == source;

            if is_objects || name == REPORT || database.has_file(&path) {
                continue;
            }

            if is_database_file(&path) {
                // Database files cannot safely be copied as plain files. Report any other database
                // in the directory, so that it is not left out silently.
                if path.extension().is_some_and(|it| it == "db") {
                    left_out.push((path, "a database that these options do not use"));
                }
            } else if target.join(name) == objects {
                left_out.push((path, "objects that these options do not use"));
            } else {
                copy_tree(&path, &target.join(name), &mut left_out)?;
            }
        }

        for (path, reason) in left_out {
            writeln!(report.text, "left out: {}, {reason}", path.display())?;
        }
        Ok(())
    }

    fn objects_name(&self) -> String {
        format!("{}-objects", self.system)
    }

    fn objects_directory(&self) -> Option<PathBuf> {
        match self.objects.as_deref() {
            Some(url) if url.contains("://") => None,
            Some(directory) => Some(directory.into()),
            None => Some(self.data.join(self.objects_name())),
        }
    }

    fn directories(&self) -> Vec<PathBuf> {
        self.objects_directory().into_iter().chain([self.data.clone()]).collect()
    }
}

fn is_database_file(path: &Path) -> bool {
    path.extension().is_some_and(|found| DATABASE_FILES.iter().any(|ending| found == *ending))
}

/// Returns whether `path` is an object, or a prefix with at least one object.
fn has_content(path: &Path) -> bool {
    path.is_file() || entries(path).is_ok_and(|paths| paths.iter().any(|it| has_content(it)))
}

/// Checks that the objects in `names`, which the database copy refers to, are in `directory`. Adds
/// each missing object to the report.
async fn check_objects(
    names: &[String],
    directory: &Path,
    original: &Database,
    report: &mut Report,
) -> Result<(), Error> {
    let (present, missing): (Vec<_>, Vec<_>) =
        names.iter().partition(|name| has_content(&directory.join(name)));
    writeln!(report.text, "objects: {} of {}, checked", present.len(), names.len())?;

    let prefixes: Vec<_> =
        present.into_iter().filter(|name| directory.join(name).is_dir()).collect();
    if missing.is_empty() && prefixes.is_empty() {
        return Ok(());
    }

    let still_needed: HashSet<_> = original.referenced_objects().await?.into_iter().collect();
    for name in missing {
        if still_needed.contains(name) {
            report.lost += 1;
            writeln!(report.text, "left out: the object {name}, which the source lacks too")?;
        } else {
            writeln!(report.text, "left out: the object {name}, deleted during the backup")?;
        }
    }

    // A name can be a prefix, which stands for a directory of files. If such a directory was
    // deleted during the backup, only some of its files may have been copied.
    for name in prefixes.into_iter().filter(|name| !still_needed.contains(*name)) {
        writeln!(report.text, "left out: possibly a part of {name}, deleted during the backup")?;
    }
    Ok(())
}
