//! ffmpeg's memory limit.

use std::fs;

use testing::eventually;

use crate::support::{User, new_data, start_nodes};
use crate::tools::{TINY, Tools, clip};

#[tokio::test]
async fn a_tiny_file_cannot_make_ffmpeg_exceed_the_memory_limit() {
    // This audio has a gap of half an hour. Filling it with silence takes more than 600 MB.
    let gap = "-f lavfi -i sine=duration=1 -af asetpts=PTS+floor(2*T)*1800/TB -c:a flac";
    let Some(gap) = clip(&format!("{TINY} {gap} a.mkv")) else { return };
    let large = clip("-f lavfi -i color=size=3840x2160:rate=1 -frames 1 -c:v mjpeg a.avi").unwrap();
    let (node, _worker) = start_nodes(&new_data(), &["--memory-limit", "600MB"]);
    let ada = User::new(&node, "ada").await;
    for file in [gap, large] {
        let video = ada.until(&ada.upload("Bomb", &file).await, "failed").await;
        assert_eq!(video["error"], "The file needs more memory than the limit of 600 MB.");
    }
}

#[tokio::test]
async fn the_memory_limit_also_applies_to_ffprobe() {
    let Some(tools) = Tools::with_ffmpeg("") else { return };
    tools.wrap("ffprobe", "ulimit -d >$here/limit");
    let node = tools.start(&new_data(), &["--memory-limit", "1024MB"]);
    let ada = User::new(&node, "ada").await;
    ada.until(&ada.upload("Letter", b"Dear Ada").await, "failed").await;
    assert_eq!(fs::read_to_string(tools.path("limit")).unwrap(), "1000000\n");
}

#[tokio::test]
async fn ffmpeg_uses_fewer_threads_than_cores_on_a_64_core_machine() {
    let slow_on_64_cores = r#"set -- -cpucount 64 -readrate 10 "$@""#;
    let Some(tools) = Tools::with_ffmpeg(slow_on_64_cores) else { return };
    let picture = "-f lavfi -i color=size=64x48:rate=5:duration=600";
    let file = clip(&format!("{picture} -f lavfi -i sine=duration=3 a.mp4")).unwrap();
    let node = tools.start(&new_data(), &[]);
    let ada = User::new(&node, "ada").await;

    let id = ada.upload("Small", &file).await;
    let percent = async || ada.video(&id).await["steps"][2]["percent"].as_u64();
    eventually("the encoders run", async || percent().await > Some(0)).await;

    let threads = fs::read_dir(format!("/proc/{}/task", tools.last_ffmpeg().unwrap()));
    let threads = threads.unwrap().count();
    assert!(threads < 64, "{threads} threads");
}
