//! The benchmarks of the README. They print figures, and fail only if bytes are wrong or memory grows.
//!
//! Without `VOUSSOIR_LONG`, they run with little data.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::slice;
use std::time::Instant;

use sha2::{Digest, Sha256};
use testing::{Data, installed, is_long};

use crate::clients::rclone;
use crate::support::{Device, folder, random, start};

const MB: usize = 1_000_000;

fn size<T>(long: T, brief: T) -> T {
    if is_long() { long } else { brief }
}

/// A running `rclone serve webdav`. It ends with this value.
struct Peer {
    process: Child,
    url: String,
}

impl Peer {
    fn start(folder: &Path) -> Self {
        let mut command = Command::new("rclone");
        command.args(["serve", "webdav", "--addr=127.0.0.1:0"]).arg(folder);
        let mut process = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(process.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
        let url =
            log.find_map(|line| Some(line[line.find("http://")?..line.rfind('/')?].to_owned()));
        Self { process, url: url.expect("rclone names its address") }
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn timed(work: impl FnOnce()) -> f64 {
    let start = Instant::now();
    work();
    start.elapsed().as_secs_f64()
}

fn curl(url: &str) -> Command {
    let mut command = Command::new("curl");
    command
        .args(["--no-progress-meter", "--fail", "--user", "ada:secret", url])
        .stdout(Stdio::null());
    command
}

/// Passes a large file to `send`. Each megabyte begins with its number, so no chunk repeats.
fn generate(megabytes: usize, mut send: impl FnMut(&[u8])) {
    let mut pool = random(1, 19 * MB);
    for number in 0..megabytes {
        let bytes = &mut pool[number % 19 * MB..][..MB];
        bytes[..8].copy_from_slice(&(number as u64).to_le_bytes());
        send(bytes);
    }
}

/// Uploads from memory, so that the disk belongs to the server.
fn put_large(url: &str, token: &str, megabytes: usize) {
    let (address, path) = url["http://".len()..].split_once('/').unwrap();
    let mut connection = TcpStream::connect(address).unwrap();
    let headers = format!(
        "host: files\r\nauthorization: Bearer {token}\r\ncontent-length: {}",
        megabytes * MB
    );
    write!(connection, "PUT /{path} HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    generate(megabytes, |bytes| connection.write_all(bytes).unwrap());
    let mut status = [0; 12];
    connection.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 201");
}

#[tokio::test]
async fn one_large_file() {
    if !installed("curl") || !installed("rclone") {
        return;
    }
    let (megabytes, data) = (size(10_000, 20), Data::new().with_objects());
    let node = start(&data, &["--cache", "128MB"]);
    let ada = Device::of(slice::from_ref(&node), "ada").await;
    let rate = |seconds: f64| format!("{:.0} MB/s", megabytes as f64 / seconds);
    let put = |url: &str| timed(|| put_large(url, &ada.token, megabytes));
    let get = |url: &str| timed(|| assert!(curl(url).status().unwrap().success()));

    let served = folder(&data, "peer");
    let peer = Peer::start(&served);
    let url = format!("{}/large", peer.url);
    let up = put(&url);
    let sync = timed(|| File::open(served.join("large")).unwrap().sync_all().unwrap());
    let [up, durable, down] = [up, up + sync, get(&url)].map(rate);
    println!(
        "{megabytes} MB with rclone serve webdav: {up} up ({durable} until on the disk), {down} down"
    );
    fs::remove_dir_all(served).unwrap();

    let url = node.url("/dav/large");
    let [up, down] = [put(&url), get(&url)].map(rate);
    println!("{megabytes} MB with files: {up} up, {down} down");
    let beside_cache = (node.peak_memory() as usize / MB).saturating_sub(128);
    println!("{beside_cache} MB of memory beside the cache, {:.1?} of processor time", node.cpu());
    assert!(beside_cache < 200);

    let (mut sent, mut received) = (Sha256::new(), Sha256::new());
    generate(megabytes, |bytes| sent.update(bytes));
    let mut response = ada.request("GET /dav/large").send().await.unwrap();
    while let Some(bytes) = response.chunk().await.unwrap() {
        received.update(bytes);
    }
    assert_eq!(received.finalize(), sent.finalize());
}

#[tokio::test]
async fn many_small_files() {
    if !installed("curl") || !installed("rclone") {
        return;
    }
    let (count, data) = (size(10_000, 20), Data::new().with_objects());
    let client = folder(&data, "client");
    for seed in 0..count {
        fs::write(client.join(seed.to_string()), random(seed, 4000)).unwrap();
    }
    let (peer, node) =
        (Peer::start(&folder(&data, "peer")), start(&data, &["--limit", "unlimited"]));
    for (name, url) in [("rclone serve webdav", peer.url.clone()), ("files", node.url("/dav"))] {
        // rclone as the client would measure its own pause of 10 ms between requests.
        let (names, parallel) =
            (format!("[0-{}]", count - 1), ["--parallel", "--parallel-max", "8"]);
        let run = |command: &mut Command| {
            timed(|| assert!(command.args(parallel).status().unwrap().success()))
        };
        let up = run(curl(&format!("{url}/")).current_dir(&client).args(["--upload-file", &names]));
        let down = run(&mut curl(&format!("{url}/{names}")));
        let [up, down] = [up, down].map(|seconds| count as f64 / seconds);
        println!("{count} files of 4 kB with {name}: {up:.0} per second up, {down:.0} down");
    }
    assert_eq!(
        rclone(&node.url("/dav"), data.folder(), "lsf server:").lines().count() as u64,
        count
    );
}

#[tokio::test]
async fn the_cost_of_a_change() {
    let (node, old) =
        (start(&Data::new().with_objects(), &[]), random(7, size(96 << 20, 12 << 20)));
    let ada = Device::of(slice::from_ref(&node), "ada").await;
    let mut changed = old.clone();
    changed[old.len() / 2] ^= 1;
    let in_front = [&[1], &old[..]].concat();
    for (name, content) in
        [("the first version", old), ("one byte in front", in_front), ("one byte changed", changed)]
    {
        let before = ada.used().await;
        ada.put("/file", content).await;
        println!("{name}: {:.1} MiB", (ada.used().await - before) as f64 / f64::from(1 << 20));
    }
}
