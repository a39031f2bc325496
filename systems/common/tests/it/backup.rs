//! Tests that a backup is either complete or reports what is missing.

use std::fs;
use std::path::{Path, PathBuf};

use common::backup::Source;
use common::db::{Db, Schema, sql};
use testing::Data;

const SCHEMA: Schema = Schema::new(
    "album",
    &["create table photos(name text); create view referenced_objects as select name from photos"],
);

struct System {
    source: Source,
    db: Db,
    objects: PathBuf,
    target: PathBuf,
    _directories: [Data; 2],
}

impl System {
    /// Creates a system with one object. The closure `objects` is called with the data directory
    /// and a second directory, and returns the value for `--objects`, if any.
    async fn new(objects: impl Fn(&Path, &Path) -> Option<PathBuf>) -> Self {
        let data = Data::new();
        let other = Data::local();
        let option = objects(data.directory(), other.directory());

        let objects = option.clone().unwrap_or(data.directory().join("album-objects"));
        fs::create_dir_all(objects.join("2024")).unwrap();
        fs::write(objects.join("2024/cat"), "meow").unwrap();
        let db = Db::open(&data.store("album"), &[SCHEMA]).await.unwrap();
        db.execute(sql!("insert into photos values ('2024/cat')")).await.unwrap();

        let source = Source {
            system: "album".to_owned(),
            data: data.directory().to_owned(),
            store: data.postgres().map(String::from),
            objects: option.map(|path| path.display().to_string()),
        };
        Self {
            source,
            db,
            objects,
            target: other.directory().join("backup"),
            _directories: [data, other],
        }
    }

    async fn back_up(&self) -> Result<String, String> {
        self.source.back_up(&self.target).await.map_err(|error| error.to_string())
    }
}

fn options(data: &Path) -> common::Options {
    common::Options { data: data.to_owned(), ..Default::default() }
}

#[tokio::test]
async fn a_backup_includes_objects_stored_inside_or_outside_the_data_directory() {
    for place in 0..3 {
        let choose = |data: &Path, other: &Path| {
            [None, Some(data.join("a")), Some(other.join("b"))][place].clone()
        };
        let system = System::new(choose).await;

        let report = system.back_up().await.unwrap();
        assert!(report.contains("objects: 1 of 1") && !report.contains("left out"), "{report}");
        assert_eq!(fs::read(system.target.join("album-objects/2024/cat")).unwrap(), b"meow");
        assert_eq!(fs::read_to_string(system.target.join("BACKUP.txt")).unwrap(), report);
    }
}

#[tokio::test]
async fn a_database_restored_from_a_backup_keeps_its_id_but_gets_a_new_epoch() {
    let system = System::new(|_, _| None).await;
    system.back_up().await.unwrap();

    let empty = Data::new();
    if let Some(url) = empty.postgres() {
        testing::program(
            "psql",
            &[url, "--file", system.target.join("postgres.sql").to_str().unwrap()],
        );
    }

    let store = empty.postgres().map(String::from);
    let options = common::Options { store, ..options(&system.target) };
    let restored = options.open_db("album", &[SCHEMA]).await.unwrap();

    assert_eq!(restored.one::<String>(sql!("select name from photos")).await.unwrap(), "2024/cat");
    assert_eq!(restored.identity().id, system.db.identity().id);
    assert_ne!(restored.identity().epoch, system.db.identity().epoch);
    assert_ne!(restored.identity().place, system.db.identity().place);
}

#[tokio::test]
async fn a_backup_reports_missing_objects_and_objects_in_s3_as_left_out() {
    let mut system = System::new(|_, _| None).await;

    fs::remove_file(system.objects.join("2024/cat")).unwrap();
    let error = system.back_up().await.unwrap_err();
    assert!(error.contains("left out: the object 2024/cat"), "{error}");
    assert!(system.target.exists(), "one lost object must not prevent all backups");

    system.target.set_file_name("second");
    system.source.objects = Some("s3://bucket/album".to_owned());
    let report = system.back_up().await.unwrap();
    assert!(report.contains("left out: the objects in s3://bucket/album"), "{report}");
}

#[tokio::test]
async fn a_mistyped_data_or_objects_path_is_an_error_and_creates_nothing() {
    let system = System::new(|_, _| None).await;
    let typo = system.target.with_file_name("typo");
    let empty = Data::new();
    let store = empty.postgres().map(String::from);

    for source in [
        Source { data: typo.clone(), store: store.clone(), ..system.source.clone() },
        Source { objects: Some(typo.display().to_string()), ..system.source.clone() },
    ] {
        source.back_up(&system.target).await.unwrap_err();
    }

    common::Options { store, ..options(&typo) }.require_store("album").await.unwrap_err();
    assert_eq!(fs::read_dir(system.target.parent().unwrap()).unwrap().count(), 0);

    let right =
        common::Options { store: system.source.store.clone(), ..options(&system.source.data) };
    right.require_store("album").await.unwrap();
}

#[tokio::test]
async fn an_interrupted_backup_cannot_be_mistaken_for_a_complete_one() {
    let system = System::new(|_, _| None).await;
    let remains = system.target.with_added_extension("incomplete");

    // Start a backup, and pause it at its first `await`. It has then left the same files behind as
    // if it had been killed there.
    let mut backup = Box::pin(system.back_up());
    assert!(futures_util::poll!(&mut backup).is_pending());
    assert!(!system.target.exists());
    let error = options(&remains).open_db("album", &[]).await.unwrap_err().to_string();
    assert!(error.contains("incomplete backup"), "{error}");
    assert!(system.back_up().await.unwrap_err().contains("another backup"));
    backup.await.unwrap();

    // Recreate the remains of an interrupted backup. The next backup must remove them.
    fs::rename(&system.target, &remains).unwrap();
    fs::write(remains.join("INCOMPLETE"), "").unwrap();
    system.back_up().await.unwrap();
    assert!(!remains.exists());
    options(&system.target).open_db("album", &[]).await.unwrap();
}

#[tokio::test]
async fn a_backup_reports_a_referenced_object_prefix_with_no_files_as_missing() {
    let system = System::new(|_, _| None).await;
    system.db.execute(sql!("insert into photos values ('2024'), ('2025')")).await.unwrap();
    fs::create_dir_all(system.objects.join("2025/empty")).unwrap();

    let error = system.back_up().await.unwrap_err();
    assert!(error.contains("objects: 2 of 3") && error.contains("the object 2025,"), "{error}");
}

#[tokio::test]
async fn an_unused_database_in_the_data_directory_is_reported_as_left_out() {
    for name in ["chosen.db", "chosen.sqlite"] {
        let data = Data::local();
        let other = Data::local();
        let store = format!("sqlite://{}?mode=rwc", data.directory().join(name).display());
        let _db = Db::open(&store, &[SCHEMA]).await.unwrap();
        fs::write(data.directory().join("album.db"), "").unwrap();

        let source = Source {
            system: "album".to_owned(),
            data: data.directory().to_owned(),
            store: Some(store),
            objects: None,
        };
        let target = other.directory().join("backup");
        let report = source.back_up(&target).await.unwrap();

        assert!(report.contains("album.db, a database that these options do not use"), "{report}");
        assert!(!report.contains(name) && !target.join(name).exists(), "{report}");
    }
}
