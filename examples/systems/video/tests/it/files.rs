//! Files as people have them, and as attackers make them.

use std::fs;
use std::net::TcpListener;

use serde_json::{Value, json};
use testing::{Data, Program, eventually, program};

use crate::support::{Person, download, new_data, start_nodes, text, until_nothing_is_left_over};
use crate::tools::{TINY, Tools, clip, clip_in, streams, tiny_clip};

/// Returns the sizes of the pictures that ffprobe finds in HLS.
fn sizes(node: &Program, video: &Value) -> Value {
    let pictures = streams(&node.url(text(&video["hls"]))).into_iter();
    let pictures = pictures.filter(|stream| stream["codec_type"] == "video");
    pictures.map(|stream| json!([stream["width"], stream["height"]])).collect()
}

#[tokio::test]
async fn versions_reach_from_360p_to_4k() {
    let Some(file) = clip("-f lavfi -i color=size=4096x2304:rate=1 -frames 1 -c:v mjpeg a.avi")
    else {
        return;
    };
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let video = Person::new(&node, "ada").await.publish("Large", &file).await;
    assert_eq!(sizes(&node, &video), json!([[640, 360], [1280, 720], [1920, 1080], [3840, 2160]]));
}

#[tokio::test]
async fn a_small_silent_file_keeps_its_size_and_only_the_segments_stay() {
    let (Some(file), data) = (tiny_clip(), new_data()) else { return };
    let (node, _worker) = start_nodes(&data, &[]);
    let video = Person::new(&node, "ada").await.publish("Small", &file).await;
    for format in ["hls", "dash", "mp4"] {
        let [picture] = &streams(&node.url(text(&video[format])))[..] else { panic!("{format}") };
        assert_eq!((&picture["width"], &picture["height"]), (&json!(64), &json!(48)));
    }
    until_nothing_is_left_over(&data, &video).await;
}

#[tokio::test]
async fn a_rotation_tag_turns_the_picture_and_the_place_is_removed() {
    let folder = Data::local();
    let Some(mut file) = clip_in(&folder, &format!("{TINY} -metadata location=+48.8+2.2/ a.mov"))
    else {
        return;
    };
    assert!(file.windows(5).any(|bytes| bytes == b"+48.8"));
    // The matrix of the track, for a quarter turn. The versions of ffmpeg have no common option for it.
    let matrix = file.windows(4).position(|name| name == b"tkhd").unwrap() + 44;
    let turned = [0, 1 << 16, 0, -1 << 16, 0].map(i32::to_be_bytes).concat();
    file[matrix..][..turned.len()].copy_from_slice(&turned);

    let (node, _worker) = start_nodes(&new_data(), &[]);
    let video = Person::new(&node, "ada").await.publish("Upright", &file).await;
    assert_eq!(sizes(&node, &video), json!([[48, 64]]));
    let plain = node.url(text(&video["mp4"]));
    let all =
        program("ffprobe", &["-v", "error", "-show_format", "-show_streams", &plain]).unwrap();
    assert!(!all.contains("rotation") && !all.contains("TAG:location"), "{all}");
}

#[tokio::test]
async fn odd_sizes_and_wide_pixels_get_no_more_pixels() {
    let Some(odd) = clip("-f lavfi -i testsrc=size=65x49:rate=5:duration=1 -c:v ffv1 a.mkv") else {
        return;
    };
    let wide = clip(&format!("{TINY} -vf setsar=2 -c:v libx264 a.ts")).unwrap();
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let ada = Person::new(&node, "ada").await;
    assert_eq!(sizes(&node, &ada.publish("Odd", &odd).await), json!([[64, 48]]));
    assert_eq!(sizes(&node, &ada.publish("Wide", &wide).await), json!([[64, 24]]));
}

#[tokio::test]
async fn a_variable_frame_rate_gets_even_segments_and_a_thumbnail_every_10_s() {
    // The frames have ever longer gaps. The last one is at 22.5 s, and the file does not state its length.
    let frames = "-vf settb=1/1000,setpts=N*N*100 -frames 16 -vsync vfr";
    let source = "-f lavfi -i testsrc=size=64x48:rate=10";
    let Some(file) = clip(&format!("{source} {frames} -live 1 a.mkv")) else { return };
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let video = Person::new(&node, "ada").await.publish("Screen", &file).await;
    let files = text(&video["files"]);
    let playlist = download(&node, &format!("{files}media_0.m3u8")).await;
    let lengths = str::from_utf8(&playlist).unwrap().lines();
    let lengths: Vec<_> = lengths.filter_map(|line| line.strip_prefix("#EXTINF:")).collect();
    assert_eq!(lengths[..lengths.len() - 1], ["2.000000,"; 11]);
    assert_eq!(video["media"]["thumbnails"], 3);
    assert!(download(&node, &format!("{files}thumbnail-2.jpg")).await.starts_with(b"\xff\xd8"));
}

#[tokio::test]
async fn a_picture_that_changes_its_size_gets_a_thumbnail_every_10_s() {
    let part = |size, start| {
        let source = format!("-f lavfi -i testsrc=size={size}:rate=5:duration=22");
        clip(&format!("{source} -c:v libx264 -output_ts_offset {start} a.ts"))
    };
    let Some((first, second)) = part("64x48", 0).zip(part("96x48", 23)) else { return };
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let video = Person::new(&node, "ada").await.publish("Call", &[first, second].concat()).await;
    assert_eq!(video["media"]["thumbnails"], 5);
}

#[tokio::test]
async fn the_first_segments_of_noise_leave_time_to_start_at_one_megabit() {
    let noise = "-f lavfi -i testsrc2=size=640x360,noise=alls=30:allf=t -f lavfi -i anoisesrc";
    let Some(file) = clip(&format!("{noise} -t 2.5 -preset ultrafast a.mp4")) else { return };
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let video = Person::new(&node, "ada").await.publish("Noise", &file).await;
    let mut bytes = 0;
    for file in ["0-0.m4s", "0-1.m4s", "1-0.m4s", "1-1.m4s"] {
        bytes += download(&node, &format!("{}{file}", text(&video["files"]))).await.len();
    }
    assert!(8 * bytes < 1_350_000, "{bytes} bytes");
}

#[tokio::test]
async fn a_tiny_file_cannot_grow_beyond_the_quota() {
    // Four frames, which would become 5,400 segments or more.
    let Some(bomb) = clip("-f lavfi -i testsrc=size=640x360:rate=1/3600 -frames 4 a.mkv") else {
        return;
    };
    let data = new_data();
    let (node, _worker) = start_nodes(&data, &["--quota", "1MB"]);
    let ada = Person::new(&node, "ada").await;
    let video = ada.until(&ada.upload("Bomb", &bomb).await, "failed").await;
    assert!(text(&video["error"]).contains("the 1000000 bytes that are free"), "{video}");
    let folders = || fs::read_dir(data.folder().join("video-work")).unwrap().count();
    eventually("the versions are deleted", async || folders() == 0).await;

    // A short video ends before the first look at its size, and other videos count too.
    let file = tiny_clip().unwrap();
    ada.create("Large", 1_000_000 - bomb.len() - file.len()).await;
    let video = ada.until(&ada.upload("Small", &file).await, "failed").await;
    assert!(text(&video["error"]).contains(&format!("the {} bytes", file.len())), "{video}");
}

#[tokio::test]
async fn sound_and_subtitles_keep_their_languages() {
    let folder = Data::local();
    fs::write(folder.folder().join("a.srt"), "1\n00:00:00,500 --> 00:00:02,000\nGrüße\n").unwrap();
    let Some(file) = clip_in(
        &folder,
        &format!(
            "{TINY} -f lavfi -i sine=duration=3 -i {{}}/a.srt -map 0 -map 1 -map 1 -map 2 -map 2 \
             -metadata:s:1 language=fra -metadata:s:2 language=jpn -ac:a:1 6 \
             -metadata:s:3 language=deu -metadata:s:4 language=\"><evil a.mkv"
        ),
    ) else {
        return;
    };
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let video = Person::new(&node, "ada").await.publish("Languages", &file).await;
    for format in ["hls", "dash"] {
        let mut sound = streams(&node.url(text(&video[format])));
        sound.retain(|stream| stream["codec_type"] == "audio");
        let languages: Vec<_> = sound.iter().map(|stream| &stream["tags"]["language"]).collect();
        assert_eq!(languages, ["fra", "jpn"], "{format}");
    }
    assert_eq!(video["media"]["subtitles"], json!(["deu", "und"]));
    let subtitles = download(&node, &format!("{}subtitles-0.vtt", text(&video["files"]))).await;
    assert!(String::from_utf8(subtitles).unwrap().contains("Grüße"));
}

#[tokio::test]
async fn an_empty_audio_track_becomes_silence() {
    let sound = "-f lavfi -i sine=duration=1 -af aselect=0 -c:a flac";
    let Some(file) = clip(&format!("{TINY} {sound} a.mkv")) else { return };
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let video = Person::new(&node, "ada").await.publish("Empty", &file).await;
    assert_eq!(streams(&node.url(text(&video["hls"]))).len(), 2);
}

#[tokio::test]
async fn broken_files_end_with_a_reason() {
    let Some(index_last) = tiny_clip() else { return };
    let cut = |file: Vec<u8>| file[..file.len() * 2 / 3].to_vec();
    let files = [
        (cut(index_last), "incomplete"),
        (cut(clip(&format!("{TINY} -g 1 -movflags +faststart a.mp4")).unwrap()), "incomplete"),
        (cut(clip(&format!("{TINY} -g 1 a.mkv")).unwrap()), "incomplete"),
        (b"Dear Ada, this is a letter.".to_vec(), "not a video"),
        (clip(&format!("{TINY} -frames 1 a.png")).unwrap(), "not a video"),
        (clip("-f lavfi -i sine=duration=1 a.m4a").unwrap(), "no moving picture"),
        (clip("-f lavfi -i color=size=16x16:rate=1/3600 -frames 6 a.mkv").unwrap(), "too long"),
    ];
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let ada = Person::new(&node, "ada").await;
    for (number, (file, reason)) in files.iter().enumerate() {
        let video = ada.until(&ada.upload(&number.to_string(), file).await, "failed").await;
        assert!(text(&video["error"]).contains(reason), "{video}");
    }
}

#[tokio::test]
async fn an_upload_cannot_make_ffmpeg_read_other_files_or_addresses() {
    let folder = Data::local();
    let Some(_) = clip_in(&folder, &format!("{TINY} secret.ts")) else { return };
    let secret = folder.folder().join("secret.ts").display().to_string();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = format!("http://{}/a.ts", listener.local_addr().unwrap());

    let playlist =
        |to| format!("#EXTM3U\n#EXT-X-TARGETDURATION:3\n#EXTINF:3,\n{to}\n#EXT-X-ENDLIST\n");
    let concat = |to| format!("ffconcat version 1.0\nfile '{to}'\n");
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let ada = Person::new(&node, "ada").await;
    for file in [playlist(&secret), playlist(&address), concat(&secret), concat(&address)] {
        let video = ada.until(&ada.upload("Attack", file.as_bytes()).await, "failed").await;
        assert!(text(&video["error"]).contains("not a video"), "{video}");
    }
    assert!(listener.accept().is_err());
}

/// ffmpeg itself allows a concat file to name its neighbors, so only the list of formats stops this one.
#[tokio::test]
async fn a_concat_file_cannot_even_read_its_own_folder() {
    let Some(tools) = Tools::with_ffmpeg("") else { return };
    fs::write(tools.path("secret.mp4"), tiny_clip().unwrap()).unwrap();
    tools.wrap("ffprobe", "ln -s $here/secret.mp4 .");
    let node = tools.start(&new_data(), &[]);
    let ada = Person::new(&node, "ada").await;
    let id = ada.upload("Attack", b"ffconcat version 1.0\nfile secret.mp4\n").await;
    assert!(text(&ada.until(&id, "failed").await["error"]).contains("not a video"));
}
