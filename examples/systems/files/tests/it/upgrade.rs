//! A database that an older version has written.

use std::slice;

use common::db::{Db, Schema, sql};
use testing::Data;

use crate::support::{Device, start};

const OLD: Schema = Schema::new(
    "files",
    &[include_str!("../../migrations/1.sql"), include_str!("../../migrations/2.sql")],
);

/// Both forms of `é`, a deleted folder, a property, and a chunk that a rejected upload has left for a month.
const ROWS: [&str; 5] = [
    "insert into owners values ('ada', 7, 0, 45000000)",
    "insert into versions values
         ('ada', 1, '/e\u{301}', 'folder', '', 0, 0, 1), ('ada', 2, '/e\u{301}/u\u{308}', 'file', 'x', 0, 0, 2),
         ('ada', 3, '/é', 'folder', '', 0, 0, 3), ('ada', 4, '/a', 'folder', '', 0, 0, 4), ('ada', 5, '/a/b', 'folder', '', 0, 0, 5),
         ('ada', 6, '/a/b', 'deleted', '', 0, 6, 6), ('ada', 7, '/a', 'deleted', '', 0, 6, 6)",
    "insert into files select owner, seq, path, kind, content, size, modified, at,
         case when seq = 2 then '/e\u{301}' else '' end, '[]' from versions where seq <= 3",
    r#"update files set properties = '[["x","a","<?xml version=\"1.0\" encoding=\"UTF-8\"?><a xmlns=\"x\"/>"]]'
         where seq = 3"#,
    "insert into chunks values ('ada', 'object', 'hash', 44000000, 'stored', now_ms() + 2592000000)",
];

#[tokio::test]
async fn old_files_stay_reachable_and_the_quota_is_counted_again() {
    let data = Data::new().with_objects();
    let db = Db::open(&data.store("files"), &[OLD]).await.unwrap();
    for insert in ROWS {
        db.execute(sql!(insert)).await.unwrap();
    }
    drop(db);

    let node = start(&data, &[]);
    let ada = Device::of(slice::from_ref(&node), "ada").await;
    assert_eq!(ada.paths("").await, ["/é", "/é (conflict 1)"]);
    assert_eq!(ada.paths("/é (conflict 1)").await, ["/é (conflict 1)/ü"]);
    assert!(ada.ok("PROPFIND /dav/é").await.contains("</D:lockdiscovery><a xmlns=\"x\"/>"));

    ada.ok("POST /versions/a").await;
    assert_eq!(ada.paths("/a").await, ["/a/b"]);

    for path in ada.paths("").await {
        ada.ok(&format!("DELETE /files{path}")).await;
    }
    assert_eq!(ada.used().await, 512 * ada.history().await.len() as u64);
}
