//! Sends requests to two servers in turn, and measures the CPU time that each one uses. It only
//! works on Linux.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Any error.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

const ROUNDS: usize = 41;
const ROUND: Duration = Duration::from_millis(350);
/// The number of distinct API keys and user ids. There are enough that no key reaches its rate
/// limit, and few enough that all users fit in the cache.
const KEYS: usize = 2000;

/// Starts `program` twice, once as a service that uses voussoir and once as a service that uses
/// comparable crates, and [compares](compare) the two services.
///
/// # Errors
///
/// Returns an error if a service does not start, or if a request fails.
pub async fn compare_services(program: &Path, path: &'static str) -> Result<[f64; 2], Error> {
    compare_variants(program, ["voussoir", "peers"], path).await
}

/// Starts this package's `program` once for each of the two service `names`, and
/// [compares](compare) them.
///
/// # Errors
///
/// Returns an error if a service does not start, or if a request fails.
pub async fn compare_variants(
    program: &Path,
    names: [&str; 2],
    path: &'static str,
) -> Result<[f64; 2], Error> {
    let partner = format!("http://{}/", start_partner().await?);
    let start = async |name: &str| {
        let address = free_address()?;
        Server::start(Command::new(program).args([name, &address.to_string(), &partner]), address)
            .await
    };
    compare([start(names[0]).await?, start(names[1]).await?], path, 32).await
}

/// Measures two servers in alternating rounds, and returns how many requests each answers per CPU
/// second. Both figures come from the round in which their ratio was the median. If `path` ends
/// with a slash, each request appends a number to the path.
///
/// # Errors
///
/// Returns an error if a request fails or gets a status other than 200.
pub async fn compare(
    servers: [Server; 2],
    path: &'static str,
    connections: usize,
) -> Result<[f64; 2], Error> {
    let mut rounds = vec![[0.0; 2]; 1 + ROUNDS];
    for (round, rates) in rounds.iter_mut().enumerate() {
        for index in [round % 2, 1 - round % 2] {
            rates[index] = servers[index].measure(path, connections).await?;
        }
    }

    // Discard the first round, which fills the caches and opens connections.
    rounds.remove(0);
    rounds.sort_by(|a, b| (a[0] / a[1]).total_cmp(&(b[0] / b[1])));
    Ok(rounds[ROUNDS / 2])
}

/// Returns a local address on which nothing listens.
///
/// # Errors
///
/// Returns an error if binding a local port fails.
pub fn free_address() -> std::io::Result<SocketAddr> {
    std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()
}

/// A child process that answers HTTP requests, and that is killed when this value is dropped.
#[derive(Debug)]
pub struct Server {
    process: Child,
    address: SocketAddr,
}

impl Server {
    /// Runs `command`, and waits until it listens on `address`.
    ///
    /// # Errors
    ///
    /// Returns an error if the program is missing, or does not listen within 5 seconds.
    pub async fn start(command: &mut Command, address: SocketAddr) -> Result<Self, Error> {
        let process = command.stdout(Stdio::null()).spawn();
        let process = process.map_err(|error| format!("cannot run {command:?}: {error}"))?;
        let server = Self { process, address };
        for _ in 0..100 {
            if TcpStream::connect(address).await.is_ok() {
                return Ok(server);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Err(format!("{command:?} does not listen on {address}").into())
    }

    /// Sends requests for one round, and returns how many the server answered per CPU second.
    async fn measure(&self, path: &'static str, connections: usize) -> Result<f64, Error> {
        let before = self.cpu_time()?;
        let end = Instant::now() + ROUND;

        let mut clients = JoinSet::new();
        for client in 0..connections {
            let key = move |request| (client * 7919 + request * connections) % KEYS;
            clients.spawn(send_until(end, self.address, key, path));
        }

        let mut count = 0;
        while let Some(sent) = clients.join_next().await {
            count += sent??;
        }
        Ok(count as f64 / self.cpu_time()?.saturating_sub(before).as_secs_f64())
    }

    /// Returns the time for which the threads of the process have run.
    fn cpu_time(&self) -> Result<Duration, Error> {
        let mut total = 0;
        for thread in fs::read_dir(format!("/proc/{}/task", self.process.id()))? {
            let times = fs::read_to_string(thread?.path().join("schedstat"))?;
            total += times.split(' ').next().unwrap_or_default().parse::<u64>()?;
        }
        Ok(Duration::from_nanos(total))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Ignore errors, because the process might have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Sends requests on one connection until `end`, and returns how many it sent.
async fn send_until(
    end: Instant,
    address: SocketAddr,
    key_of: impl Fn(usize) -> usize,
    path: &str,
) -> Result<usize, Error> {
    let mut stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;

    let mut buffer = [0; 1024];
    let mut count = 0;
    while Instant::now() < end {
        let key = key_of(count);
        let id = if path.ends_with('/') { key.to_string() } else { String::new() };
        let request =
            format!("GET {path}{id} HTTP/1.1\r\nhost: localhost\r\nx-api-key: key-{key}\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;

        // We do not need a real HTTP parser, because the headers and the body are each small enough
        // to arrive in one read.
        let length = stream.read(&mut buffer).await?;
        if !buffer[..length].starts_with(b"HTTP/1.1 200") {
            return Err(String::from_utf8_lossy(&buffer[..length]).into());
        }
        if buffer[..length].ends_with(b"\r\n\r\n") && stream.read(&mut buffer).await? == 0 {
            return Err("the response has no body".into());
        }
        count += 1;
    }
    Ok(count)
}

/// Starts a server that answers every request, to act as the upstream of a service or a proxy.
/// Returns its address.
///
/// # Errors
///
/// Returns an error if binding a local port fails.
pub async fn start_partner() -> std::io::Result<SocketAddr> {
    let partner = TcpListener::bind("127.0.0.1:0").await?;
    let address = partner.local_addr()?;
    tokio::spawn(answer(partner));
    Ok(address)
}

async fn answer(partner: TcpListener) {
    while let Ok((mut stream, _)) = partner.accept().await {
        tokio::spawn(async move {
            let mut buffer = [0; 4096];
            while stream.read(&mut buffer).await.is_ok_and(|length| length > 0) {
                let response = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n42";
                if stream.write_all(response).await.is_err() {
                    return;
                }
            }
        });
    }
}
