//! Tests with third-party clients and with the service's web page. The tests with video players are
//! in the `files` module.

use std::fs;

use serde_json::json;
use testing::{Data, client, eventually, ok};

use crate::support::{NO_WORKER, User, download, new_data, start, start_nodes, text};
use crate::tools::{TINY, Tools, clip_in, padded_clip, tiny_clip};
use crate::uploads::original;

#[tokio::test]
async fn tus_js_client_continues_after_its_connection_breaks() {
    let Some(file) = padded_clip(10 << 20) else { return };
    let data = new_data();
    let node = start(&data, &NO_WORKER);
    let path = data.directory().join("clip.mp4");
    fs::write(&path, &file).unwrap();
    let ada = User::new(&node, "ada").await;

    client("video-tus.mjs", &[&node.url(""), &ada.token, path.to_str().unwrap()]);
    let videos = ok(ada.request("GET /unfinished")).await;

    // If `tus-js-client` is not installed, nothing was uploaded, and the list is empty.
    if let Some(id) = videos[0]["id"].as_str() {
        eventually("only the file is stored", async || original(&data, id).await == file).await;
        let _worker = start(&data, &[]);
        assert_eq!(ada.until(id, "ready").await["title"], "Grüße.mp4");
    }
}

#[tokio::test]
async fn the_sample_video_plays_without_ffmpeg_and_the_bandwidth_slider_lowers_the_quality() {
    let tools = Tools::without_ffmpeg();
    let node = tools.start(&new_data(), &[]);
    client("video-sample.mjs", &[&node.url("")]);
}

#[tokio::test]
async fn uploads_error_messages_and_reactions_work_on_the_web_page() {
    let Some(file) = tiny_clip() else { return };
    let directory = Data::local();
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let path = directory.directory().join("My cat.mp4");
    fs::write(&path, file).unwrap();
    client("video-page.mjs", &[&node.url(""), path.to_str().unwrap()]);
}

/// The text of each cue in an uploaded file, and the HTML that a browser should make of it.
const CUES: [(&str, &str); 9] = [
    ("It’s 5 €", "It’s 5 €"),
    ("I <3 you", "I &lt;3 you"),
    ("if x < 5 then stop", "if x &lt; 5 then stop"),
    ("if a<b then stop", "if a&lt;b then stop"),
    ("Paris --> Rome\nand back", "Paris --&gt; Rome\nand back"),
    ("<i>I <3</i> <b>you</b>", "<i>I &lt;3</i> <b>you</b>"),
    ("R&D at ?a=1&times=2", "R&amp;D at ?a=1&amp;times=2"),
    ("&quot;AT&amp;T&#34;", "\"AT&amp;T\""),
    (r"above\N\Nbelow", "above\nbelow"),
];

#[tokio::test]
async fn subtitles_keep_their_text_or_the_owner_is_told() {
    let directory = Data::local();
    let cue = |at: usize, words: &[u8]| {
        let timing = format!("{at}\n00:00:00,{at}00 --> 00:00:02,000\n");
        [timing.as_bytes(), words, b"\n\n"].concat()
    };
    let in_utf8 = CUES.iter().enumerate().flat_map(|(at, (words, _))| cue(at, words.as_bytes()));
    fs::write(directory.directory().join("a.srt"), cue(0, b"It\x92s 5 \x80")).unwrap();
    fs::write(directory.directory().join("b.srt"), in_utf8.collect::<Vec<_>>()).unwrap();
    let arguments = format!(
        "{TINY} -i {{}}/a.srt -i {{}}/b.srt -map 0 -map 1 -map 2 -c:s copy \
         -metadata:s:1 language=fra -metadata:s:2 language=eng a.mkv"
    );
    let Some(file) = clip_in(&directory, &arguments) else { return };
    let data = new_data();
    let (node, _worker) = start_nodes(&data, &[]);
    let video = User::new(&node, "ada").await.publish("Windows", &file).await;

    assert_eq!(video["media"]["subtitles"], json!(["eng"]));
    let subtitles = download(&node, &format!("{}subtitles-0.vtt", text(&video["files"]))).await;
    assert!(String::from_utf8(subtitles).unwrap().contains("It’s 5 €"));

    let warning = text(&video["media"]["warnings"][0]);
    assert!(warning.contains("track 1 ") && warning.contains("UTF-8"), "{warning}");
    let cues = json!(CUES.map(|(_, html)| html)).to_string();
    client("video-warnings.mjs", &[&node.url(""), text(&video["id"]), warning, &cues]);
}

/// ffmpeg converts subtitles through ASS, which has `\h` for a hard space, and `\{` for a brace.
#[tokio::test]
async fn subtitles_show_no_escape_sequences_of_ffmpeg() {
    const ASS: &str = "[Script Info]\nScriptType: v4.00+\n[Events]\n\
        Format: Layer, Start, End, Style, Name, MarginL, MarginR, MarginV, Effect, Text\n\
        Dialogue: 0,0:00:00.00,0:00:01.00,Default,,0,0,0,,";
    const VTT: &str = "WEBVTT\n\n00:00.000 --> 00:01.000\n";
    const SRT: &str = "1\n00:00:00,000 --> 00:00:01,000\n";
    let in_vtt = r"<v Ada>5&nbsp;km {x} &lt;b&gt; C:\home\new";

    // The file, its beginning, the text of its cue, and the published text.
    let tracks = [
        ("a.vtt", VTT, in_vtt, in_vtt),
        ("a.ass", ASS, r"5\hkm \{x\}", "5\u{a0}km {x}"),
        ("a.srt", SRT, r"C:\home {x}", r"C:\home {x}"),
    ];
    let directory = Data::local();
    for (name, head, cue, _) in tracks {
        fs::write(directory.directory().join(name), format!("{head}{cue}\n")).unwrap();
    }
    let arguments = format!(
        "{TINY} -i {{}}/a.vtt -i {{}}/a.ass -i {{}}/a.srt -map 0 -map 1 -map 2 -map 3 \
         -c:s copy a.mkv"
    );
    let Some(file) = clip_in(&directory, &arguments) else { return };
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let video = User::new(&node, "ada").await.publish("Signs", &file).await;

    for (at, (name, .., expected)) in tracks.into_iter().enumerate() {
        let path = format!("{}subtitles-{at}.vtt", text(&video["files"]));
        let published = String::from_utf8(download(&node, &path).await).unwrap();
        assert_eq!(published.trim_end().lines().last(), Some(expected), "{name}");
    }
}
