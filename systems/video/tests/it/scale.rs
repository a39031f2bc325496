//! The benchmarks behind the README's figures. They print measurements, and run only with
//! `VOUSSOIR_LONG`.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Instant;

use testing::{Data, Program, eventually, installed, program};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{NO_WORKER, SAMPLE, User, new_data, objects, send_raw, start, text};
use crate::tools::clip;

fn is_long() -> bool {
    let is_long = testing::is_long();
    if !is_long {
        testing::skip("set VOUSSOIR_LONG=1");
    }
    is_long
}

/// Returns the CPU seconds that the children of a node have used.
fn cpu_of_children(node: &Program) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{}/stat", node.id())).unwrap();
    let ticks = stat.rsplit(") ").next().unwrap().split(' ').skip(13).take(2);
    ticks.map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>() / 100.0
}

#[tokio::test]
async fn measures_transcoding_cost_and_playback_at_1_mbit_per_second() {
    const SECONDS: f64 = 20.0;
    // Add noise, so that each rendition uses its full bit rate.
    let source = format!(
        "-f lavfi -i testsrc2=size=1280x720:rate=30,noise=alls=20:allf=t -f lavfi -i anoisesrc \
         -t {SECONDS} -preset ultrafast -b:v 3M a.mp4"
    );
    if !is_long() {
        return;
    }

    let Some(file) = clip(&source) else { return };
    let node = start(&new_data(), &[]);
    let video = User::new(&node, "ada").await.publish("Noise", &file).await;

    let cost = cpu_of_children(&node) / SECONDS;
    let cores = cost * 9.0 * 60.0 * 5e6 / 86_400.0;
    println!(
        "720p: {cost:.2} core-seconds per second, {cores:.0} cores for 5 million uploads a day"
    );

    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/clients/video-speed.mjs");
    print!("{}", program("node", &[script, &node.url(""), text(&video["id"])]).unwrap_or_default());
}

#[tokio::test]
async fn measures_the_memory_of_a_2_gib_upload() {
    const MIB: usize = 2048;
    if !is_long() {
        return;
    }

    let node = start(&new_data(), &NO_WORKER);
    let ada = User::new(&node, "ada").await;
    let id = ada.create("Large", MIB << 20).await;
    let piece = vec![7; 1 << 20];
    let start = Instant::now();

    let head = ada.patch_head(&id, &format!("content-length: {}", MIB << 20));
    let mut stream = send_raw(&node, &head).await;
    for _ in 0..MIB {
        stream.write_all(&piece).await.unwrap();
    }
    stream.read_u8().await.unwrap();

    assert_eq!(ada.offset(&id).await, MIB << 20);
    let memory = node.peak_memory() / 1_000_000;
    println!("{MIB} MiB in one request: {:.1?}, at most {memory} MB of memory", start.elapsed());
}

fn requests_per_second(url: &str) -> f64 {
    let report = program("wrk", &["-t1", "-c32", "-d5s", url]).unwrap();
    assert!(!report.contains("Non-2xx"), "{report}");
    report
        .split("Requests/sec:")
        .nth(1)
        .unwrap()
        .split_whitespace()
        .next()
        .unwrap()
        .parse()
        .unwrap()
}

#[tokio::test]
async fn measures_cached_segment_throughput_against_nginx() {
    if !(is_long() && installed("nginx") && installed("wrk")) {
        return;
    }

    let data = Data::local();
    let node = start(&data, &["--workers", "0", "--bandwidth", "0"]);
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();

    let directory = data.directory().display();
    let config = data.directory().join("nginx.conf");
    let text = format!(
        "daemon off; user root; worker_processes auto; pid {directory}/pid;
         error_log stderr; events {{}}
         http {{ access_log off; sendfile on; tcp_nopush on; keepalive_requests 1000000;
                 server {{ listen {address}; root {directory}/video-objects; }} }}"
    );
    fs::write(&config, text).unwrap();

    let mut nginx = Command::new("nginx").arg("-c").arg(config).spawn().unwrap();
    eventually("nginx listens", async || TcpStream::connect(address).is_ok()).await;

    // These are the sizes of about two seconds of video in 360p and in 1080p.
    for kilobytes in [150, 1000] {
        let path = format!("{SAMPLE}/{kilobytes}.m4s");
        objects(&data).put(&path[1..], vec![7; 1000 * kilobytes].into()).await.unwrap();
        let ours = requests_per_second(&node.url(&path));
        let theirs = requests_per_second(&format!("http://{address}{path}"));
        println!("{kilobytes} kB: {ours:.0}/s, nginx {theirs:.0}/s, ratio {:.2}", ours / theirs);
    }

    program("kill", &[&nginx.id().to_string()]);
    nginx.wait().unwrap();
}
