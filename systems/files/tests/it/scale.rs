//! The benchmarks behind the README's figures, and a test of uploads on a slow connection. Without
//! `VOUSSOIR_LONG`, the tests use little data or are skipped.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::slice;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use sha2::{Digest, Sha256};
use testing::{Data, installed, is_long, is_optimized, skip};
use tokio::io::AsyncWriteExt;
use tokio::time::sleep_until;

use crate::clients::rclone;
use crate::support::{Device, random, read_status, start, subdirectory};

const MB: usize = 1_000_000;

fn size<T>(long: T, brief: T) -> T {
    if is_long() { long } else { brief }
}

/// A running `rclone serve webdav`, which is killed when this value is dropped.
struct Peer {
    process: Child,
    url: String,
}

impl Peer {
    fn start(directory: &Path) -> Self {
        let mut command = Command::new("rclone");
        command.args(["serve", "webdav", "--addr=127.0.0.1:0"]).arg(directory);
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

/// Returns the CPU seconds that a process has used.
fn cpu(process: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
    let fields = stat.rsplit(") ").next().unwrap().split(' ');
    fields.skip(11).take(2).map(|ticks| ticks.parse::<f64>().unwrap() / 100.0).sum()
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

/// Generates a large file, and passes it to `send` one megabyte at a time. Each megabyte begins
/// with its index, so that no two chunks are equal.
fn generate(megabytes: usize, mut send: impl FnMut(&[u8])) {
    let mut pool = random(1, 19 * MB);
    for number in 0..megabytes {
        let bytes = &mut pool[number % 19 * MB..][..MB];
        bytes[..8].copy_from_slice(&(number as u64).to_le_bytes());
        send(bytes);
    }
}

/// Uploads a large file that is generated in memory, so that the client does not compete with the
/// server for the disk.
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
async fn benchmark_transfers_of_one_large_file_against_rclone() {
    if !installed("curl") || !installed("rclone") {
        return;
    }
    let megabytes = size(10_000, 20);
    let data = Data::new().with_objects();
    let node = start(&data, &["--cache", "128MB"]);
    let ada = Device::of(slice::from_ref(&node), "ada").await;
    let rate = |seconds: f64| format!("{:.0} MB/s", megabytes as f64 / seconds);
    let put = |url: &str| timed(|| put_large(url, &ada.token, megabytes));
    let get = |url: &str| timed(|| assert!(curl(url).status().unwrap().success()));

    let served = subdirectory(&data, "peer");
    let peer = Peer::start(&served);
    let url = format!("{}/large", peer.url);
    let up = put(&url);
    let sync = timed(|| File::open(served.join("large")).unwrap().sync_all().unwrap());
    let [up, durable, down] = [up, up + sync, get(&url)].map(rate);
    println!(
        "{megabytes} MB with rclone serve webdav: \
         {up} up ({durable} until on the disk), {down} down"
    );
    fs::remove_dir_all(served).unwrap();

    let url = node.url("/dav/large");
    let [up, down] = [put(&url), get(&url)].map(rate);
    println!("{megabytes} MB with files: {up} up, {down} down");
    let beside_cache = (node.peak_memory() as usize / MB).saturating_sub(128);
    println!("{beside_cache} MB of memory beside the cache, {:.1?} of CPU time", node.cpu());
    assert!(beside_cache < 200);

    let mut sent = Sha256::new();
    let mut received = Sha256::new();
    generate(megabytes, |bytes| sent.update(bytes));
    let mut response = ada.request("GET /dav/large").send().await.unwrap();
    while let Some(bytes) = response.chunk().await.unwrap() {
        received.update(bytes);
    }
    assert_eq!(received.finalize(), sent.finalize());
}

#[tokio::test]
async fn benchmark_transfers_of_many_small_files_against_rclone() {
    if !installed("curl") || !installed("rclone") {
        return;
    }
    let count = size(10_000, 20);
    let data = Data::new().with_objects();
    let client = subdirectory(&data, "client");
    for seed in 0..count {
        fs::write(client.join(seed.to_string()), random(seed, 4000)).unwrap();
    }
    let peer = Peer::start(&subdirectory(&data, "peer"));
    let node = start(&data, &[]);
    let servers = [
        ("rclone serve webdav", peer.url.clone(), peer.process.id()),
        ("files", node.url("/dav"), node.id()),
    ];

    let [theirs, ours] = servers.map(|(name, url, process)| {
        // Use curl as the client. With rclone as the client, we would mostly measure rclone's 10 ms
        // pause between requests.
        let names = format!("[0-{}]", count - 1);
        let run = |what: &str, command: &mut Command| {
            let before = cpu(process);
            command.args(["--parallel", "--parallel-max", "8"]);
            let seconds = timed(|| assert!(command.status().unwrap().success()));
            let [rate, per_cpu] = [seconds, cpu(process) - before].map(|time| count as f64 / time);
            println!(
                "{count} {what} of 4 kB with {name}: \
                 {rate:.0} per second, {per_cpu:.0} per CPU second"
            );
            per_cpu
        };

        let mut upload = curl(&format!("{url}/"));
        let uploads = run("uploads", upload.current_dir(&client).args(["--upload-file", &names]));
        run("downloads", &mut curl(&format!("{url}/{names}")));
        uploads
    });
    if is_long() && is_optimized() && data.postgres().is_none() {
        assert!(ours >= theirs / 3.0, "{:.2} of rclone's uploads per CPU second", ours / theirs);
    } else {
        skip("the comparison with rclone needs VOUSSOIR_LONG=1, a release build, and SQLite");
    }
    assert_eq!(
        rclone(&node.url("/dav"), data.directory(), "lsf server:").lines().count() as u64,
        count
    );
}

/// Counts the database round trips of an upload, because they determine the upload speed. Unlike
/// the speed, the count is the same on any machine.
#[tokio::test]
async fn a_small_upload_takes_one_transaction_with_few_statements() {
    let node = start(&Data::local(), &[]);
    let ada = Device::of(slice::from_ref(&node), "ada").await;

    // Take the minimum of ten uploads, because background work can add round trips to any one of
    // them.
    let mut fewest = u64::MAX;
    for seed in 0..10 {
        let before = ada.round_trips().await;
        ada.put(&format!("/{seed}"), random(seed, 4000)).await;
        fewest = fewest.min(ada.round_trips().await - before);
    }
    // One round trip looks up the account, two begin and commit the transaction, and six run inside
    // it.
    assert_eq!(fewest, 9);
}

/// Four uploads share 300 kbit/s, so they take far longer than the server's 30 s request timeout.
#[tokio::test]
async fn uploads_finish_on_a_slow_connection() {
    if !is_long() {
        return skip("it takes 107 s, so it needs VOUSSOIR_LONG=1");
    }
    let node = start(&Data::local().with_client_limits(), &[]);
    let ada = Device::of(slice::from_ref(&node), "ada").await;

    join_all((0..4).map(async |seed| {
        let content = random(seed, MB);
        let mut connection =
            ada.begin_put(&format!("/{seed}"), "content-length: 1000000\r\n").await;
        let mut next = tokio::time::Instant::now();
        for piece in content.chunks(300_000 / 8 / 4) {
            sleep_until(next).await;
            next += Duration::from_secs(1);
            connection.write_all(piece).await.unwrap();
        }
        assert_eq!(read_status(&mut connection).await, 201);
        assert!(ada.get(&format!("/{seed}")).await == content);
    }))
    .await;
}

#[tokio::test]
async fn changing_one_byte_of_a_large_file_costs_a_fraction_of_its_size_in_quota() {
    if !is_long() {
        return skip("it needs VOUSSOIR_LONG=1");
    }
    let node = start(&Data::new().with_objects(), &[]);
    let old = random(7, 96 << 20);
    let ada = Device::of(slice::from_ref(&node), "ada").await;

    let mut changed = old.clone();
    changed[old.len() / 2] ^= 1;
    let in_front = [&[1], &old[..]].concat();

    for (name, content) in
        [("the first version", old), ("one byte in front", in_front), ("one byte changed", changed)]
    {
        let before = ada.used().await;
        ada.put("/file", content).await;
        let cost = ada.used().await - before;
        println!("{name}: {:.1} MiB", cost as f64 / f64::from(1 << 20));
        assert!(before == 0 || cost < 16_100_000);
    }
}
