//! The benchmarks of the README. They print figures, and fail only if bytes are wrong or memory grows.
//!
//! Without `VOUSSOIR_LONG`, they run with little data.

use std::fs::{self, File};
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::slice;
use std::time::Instant;

use service_testing::{Data, installed, until};
use sha2::{Digest, Sha256};

use crate::clients::rclone;
use crate::support::{Device, folder, random, start};

const MB: usize = 1_000_000;

fn size<T>(long: T, brief: T) -> T {
    if std::env::var_os("VOUSSOIR_LONG").is_some() { long } else { brief }
}

/// `rclone serve webdav`, which neither hashes nor syncs. It ends with this value.
struct Peer {
    process: Child,
    url: String,
}

impl Peer {
    async fn start(folder: &Path) -> Self {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut command = Command::new("rclone");
        command.args(["serve", "webdav", "--quiet", &format!("--addr={address}")]).arg(folder);
        let peer = Self { process: command.spawn().unwrap(), url: format!("http://{address}") };
        until("rclone listens", async || TcpStream::connect(address).is_ok()).await;
        peer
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

/// Writes a file in which no chunk repeats, and returns its hash.
fn write_large(path: &Path, megabytes: usize) -> Sha256 {
    let (mut file, mut hash) = (File::create(path).unwrap(), Sha256::new());
    for seed in 0..megabytes as u64 {
        let bytes = random(seed, MB);
        file.write_all(&bytes).unwrap();
        hash.update(bytes);
    }
    file.sync_all().unwrap();
    hash
}

#[tokio::test]
async fn one_large_file() {
    if !installed("curl") || !installed("rclone") {
        return;
    }
    let (megabytes, data) = (size(10_000, 20), Data::new().with_objects());
    let file = folder(&data, "client").join("large");
    let expected = write_large(&file, megabytes).finalize();
    let measure = |name: &str, url: &str| {
        let up = timed(|| {
            assert!(curl(url).arg("--upload-file").arg(&file).status().unwrap().success())
        });
        let down = timed(|| assert!(curl(url).status().unwrap().success()));
        let [up, down] = [up, down].map(|seconds| megabytes as f64 / seconds);
        println!("{megabytes} MB with {name}: {up:.0} MB/s up, {down:.0} MB/s down");
    };
    let served = folder(&data, "peer");
    let peer = Peer::start(&served).await;
    measure("rclone serve webdav", &format!("{}/large", peer.url));
    // Otherwise, the kernel would write these bytes during the next measurement.
    let sync = timed(|| File::open(served.join("large")).unwrap().sync_all().unwrap());
    println!("its file was on the disk {sync:.1} s later");
    fs::remove_dir_all(served).unwrap();

    let node = start(&data, &["--cache", "128MB"]);
    measure("files", &node.url("/dav/large"));
    let beside_cache = (node.peak_memory() as usize / MB).saturating_sub(128);
    println!("{beside_cache} MB of memory beside the cache, {:.1?} of processor time", node.cpu());
    assert!(beside_cache < 200);

    let ada = Device::of(slice::from_ref(&node), "ada").await;
    let (mut response, mut hash) =
        (ada.request("GET /dav/large").send().await.unwrap(), Sha256::new());
    while let Some(bytes) = response.chunk().await.unwrap() {
        hash.update(bytes);
    }
    assert_eq!(hash.finalize(), expected);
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
        (Peer::start(&folder(&data, "peer")).await, start(&data, &["--limit", "unlimited"]));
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
