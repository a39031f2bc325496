//! Files that cannot be processed, by accident or by design.

use std::fs;
use std::net::TcpListener;

use common::db::sql;
use testing::{Data, status};

use crate::support::{
    NO_WORKER, User, names_below, new_data, open_db, start, start_nodes, text,
    until_nothing_is_left_over,
};
use crate::tools::{TINY, Tools, clip, clip_in, long_clip, tiny_clip};

const QUOTA: usize = 1_000_000;

/// Uploads a file, and checks that it fails with `reason` and leaves no objects or quota usage
/// behind.
async fn assert_rejected(data: &Data, user: &User, file: &[u8], reason: &str) {
    let id = user.upload(reason, file).await;
    let video = user.until(&id, "failed").await;
    assert!(text(&video["error"]).contains(reason), "{video}");

    for prefix in ["uploads", "videos"] {
        assert_eq!(names_below(data, &format!("{prefix}/{id}")).await, [""; 0], "{video}");
    }
    assert_eq!(video["size"], 0);
    assert_eq!(status(user.request(&format!("POST /videos/{id}/retry"))).await, 409);
    until_nothing_is_left_over(data, &video).await;
}

#[tokio::test]
async fn an_unusable_file_fails_with_a_reason_and_leaves_no_objects() {
    let Some(index_last) = tiny_clip() else { return };
    let cut = |file: Vec<u8>| file[..file.len() * 2 / 3].to_vec();
    let mut files = vec![
        (cut(index_last), "incomplete"),
        (b"Dear Ada, this is a letter.".to_vec(), "not a video"),
        (clip(&format!("{TINY} -frames 1 a.png")).unwrap(), "not a video"),
        (clip("-f lavfi -i sine=duration=1 a.m4a").unwrap(), "no picture"),
        (long_clip(15_000).unwrap(), "too long"),
        // This tiny file exceeds the quota, because it becomes thousands of segments, and each is
        // charged at least one disk block.
        (clip("-f lavfi -i color=size=16x16:rate=1/3600 -frames 2 a.mkv").unwrap(), "your quota"),
    ];
    for output in ["-movflags +faststart a.mp4", "a.mkv", "a.avi", "a.flv", "a.wmv"] {
        files.push((cut(clip(&format!("{TINY} -g 1 {output}")).unwrap()), "incomplete"));
    }

    let data = new_data();
    let (node, _worker) = start_nodes(&data, &["--quota", &QUOTA.to_string()]);
    let ada = User::new(&node, "ada").await;
    for (file, reason) in files {
        assert_rejected(&data, &ada, &file, reason).await;
    }

    // The rejected files use no quota, so the upload "Large" can reserve the whole quota except for
    // the size of one clip. The clip itself then fits, but its transcoded output does not. The clip
    // must be rejected, even though transcoding ends before the first periodic check of the
    // output's size.
    let file = tiny_clip().unwrap();
    ada.create("Large", QUOTA - file.len()).await;
    assert_rejected(&data, &ada, &file, &format!("the {} bytes that are free", file.len())).await;
}

#[tokio::test]
async fn a_file_that_crashes_ffmpeg_is_not_tried_again() {
    let Some(tools) = Tools::with_ffmpeg("ulimit -c 0; kill -SEGV $$") else { return };
    let data = new_data();
    let node = tools.start(&data, &[]);
    assert_rejected(&data, &User::new(&node, "ada").await, &tiny_clip().unwrap(), "crash").await;
}

#[tokio::test]
async fn transcoding_cannot_use_quota_that_another_upload_has_reserved_meanwhile() {
    let wait = "while [ ! -e $here/go ]; do sleep 0.1; done";
    let Some(tools) = Tools::with_ffmpeg(wait) else { return };
    let data = new_data();
    let node = tools.start(&data, &["--quota", &QUOTA.to_string()]);
    let ada = User::new(&node, "ada").await;
    let file = tiny_clip().unwrap();

    let reserve = async {
        _ = tools.until_ffmpeg_runs().await;
        ada.create("Large", QUOTA - file.len()).await;
        fs::write(tools.path("go"), "").unwrap();
    };
    tokio::join!(assert_rejected(&data, &ada, &file, "your quota"), reserve);
}

#[tokio::test]
async fn only_the_newest_100_rejected_videos_are_kept_unless_the_original_file_remains() {
    let data = new_data();
    let node = start(&data, &NO_WORKER);
    let db = open_db(&data).await;
    // Insert 110 failed videos. The integer division `1 / n` gives the oldest one size 1, and all
    // others size 0. A video with a size still has its original file, and must be kept.
    let failures = sql!(
        "with recursive numbers(n) as (select 1 union all select n + 1 from numbers where n < 110)
         insert into videos(id, owner, title, state, size, number)
         select 'v' || n, 'bob', 'Failed', 'failed', 1 / n, n from numbers"
    );
    db.execute(failures).await.unwrap();

    User::new(&node, "bob").await.create("New", 1).await;
    let kept = sql!("select number from videos where state = 'failed' order by number");
    let expected: Vec<i64> = [1].into_iter().chain(11..=110).collect();
    assert_eq!(db.all::<i64>(kept).await.unwrap(), expected);
}

#[tokio::test]
async fn an_upload_cannot_make_ffmpeg_read_other_files_or_addresses() {
    let directory = Data::local();
    let Some(_) = clip_in(&directory, &format!("{TINY} secret.ts")) else { return };
    let secret = directory.directory().join("secret.ts").display().to_string();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = format!("http://{}/a.ts", listener.local_addr().unwrap());

    let playlist =
        |to| format!("#EXTM3U\n#EXT-X-TARGETDURATION:3\n#EXTINF:3,\n{to}\n#EXT-X-ENDLIST\n");
    let concat = |to| format!("ffconcat version 1.0\nfile '{to}'\n");
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let ada = User::new(&node, "ada").await;
    for file in [playlist(&secret), playlist(&address), concat(&secret), concat(&address)] {
        let video = ada.until(&ada.upload("Attack", file.as_bytes()).await, "failed").await;
        assert!(text(&video["error"]).contains("not a video"), "{video}");
    }
    assert!(listener.accept().is_err());
}

/// ffmpeg itself lets a concat file refer to files in the same directory, so only our list of
/// allowed formats stops this attack.
#[tokio::test]
async fn a_concat_file_cannot_make_ffmpeg_read_files_in_the_same_directory() {
    let Some(tools) = Tools::with_ffmpeg("") else { return };
    fs::write(tools.path("secret.mp4"), tiny_clip().unwrap()).unwrap();
    tools.wrap("ffprobe", "ln -s $here/secret.mp4 .");
    let node = tools.start(&new_data(), &[]);
    let ada = User::new(&node, "ada").await;
    let id = ada.upload("Attack", b"ffconcat version 1.0\nfile secret.mp4\n").await;
    assert!(text(&ada.until(&id, "failed").await["error"]).contains("not a video"));
}
