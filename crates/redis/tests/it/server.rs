//! Starts servers for tests.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use redis::FromRedisValue;
use tempfile::TempDir;

/// A Redis server on a free port, with its data in a temporary directory. It stops when this value
/// is dropped.
pub(crate) struct Server {
    process: Child,
    port: u16,
    directory: TempDir,
    options: Vec<String>,
}

impl Server {
    /// Starts a server. If Redis is not installed, reports the test as skipped and returns `None`,
    /// or panics in CI.
    pub(crate) fn start(options: &[&str]) -> Option<Self> {
        let program = program()?;
        let options: Vec<String> = options.iter().map(ToString::to_string).collect();

        // Try several times, because another socket can take the free port before the server binds
        // it.
        for _ in 0..5 {
            let port = free_port();
            let directory = TempDir::new().unwrap();
            let process = spawn(program, port, &directory, &options);
            let mut server = Self { process, port, directory, options: options.clone() };
            if server.wait_until_ready() {
                return Some(server);
            }
        }
        panic!("the server exits at its start");
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Runs a command whose words are separated by spaces.
    pub(crate) fn query<T: FromRedisValue>(&self, command: &str) -> T {
        let words: Vec<_> = command.split_whitespace().collect();
        let reply = redis::Cmd::new().arg(words).query(&mut self.connection());
        reply.unwrap_or_else(|error| panic!("{command}: {error}"))
    }

    pub(crate) fn run(&self, command: &str) {
        self.query::<redis::Value>(command);
    }

    /// Returns a field of `INFO`.
    pub(crate) fn info<T: FromRedisValue>(&self, field: &str) -> Option<T> {
        self.query::<redis::InfoDict>("INFO").get(field)
    }

    /// Returns how often the server has run a command. Pass the command's name in lowercase.
    pub(crate) fn calls_of(&self, command: &str) -> u32 {
        let info: redis::InfoDict = self.query("INFO commandstats");
        let statistics: Option<String> = info.get(&format!("cmdstat_{command}"));
        statistics.map_or(0, |it| it.split(['=', ',']).nth(1).unwrap().parse().unwrap())
    }

    pub(crate) fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    pub(crate) fn restart(&mut self) {
        self.process = spawn(program().unwrap(), self.port, &self.directory, &self.options);
        assert!(self.wait_until_ready(), "the server exits at its restart");
    }

    /// Sends a signal such as `-STOP`.
    pub(crate) fn signal(&self, signal: &str) {
        let id = self.process.id().to_string();
        assert!(Command::new("kill").args([signal, &id]).status().unwrap().success());
    }

    /// Opens a blocking connection for the test's own commands.
    pub(crate) fn connection(&self) -> redis::Connection {
        redis::Client::open(self.url()).unwrap().get_connection().unwrap()
    }

    /// Waits until the server answers a `PING` with anything other than `LOADING`. Returns `false`
    /// if the server exits first.
    fn wait_until_ready(&mut self) -> bool {
        let start = Instant::now();
        let ping = || {
            let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
            stream.write_all(b"PING\r\n")?;
            let mut answer = [0; 5];
            stream.read_exact(&mut answer).map(|()| answer != *b"-LOAD")
        };

        while !ping().unwrap_or(false) {
            if self.process.try_wait().unwrap().is_some() {
                return false;
            }
            assert!(start.elapsed() < Duration::from_secs(20), "the server did not start");
            std::thread::sleep(Duration::from_millis(10));
        }
        true
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns a free port below the ephemeral range, so that no outgoing connection can take the port
/// while a test restarts the server that uses it.
pub(crate) fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let offset = std::process::id().wrapping_mul(499) + NEXT.fetch_add(1, Ordering::Relaxed);
        let port = 24_000 + (offset % 8_000) as u16;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// Blocks until a condition holds. Panics after 60 s.
pub(crate) fn wait_until(state: &str, is_reached: impl Fn() -> bool) {
    let start = Instant::now();
    while !is_reached() {
        assert!(start.elapsed() < Duration::from_mins(1), "waited in vain until {state}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Returns the name of the server program: `redis-server`, or `valkey-server` if `VOUSSOIR_VALKEY`
/// is set. If it is not installed, returns `None`, or panics in CI.
fn program() -> Option<&'static str> {
    let name = if std::env::var_os("VOUSSOIR_VALKEY").is_some() {
        "valkey-server"
    } else {
        "redis-server"
    };

    let found = Command::new(name).arg("--version").stdout(Stdio::null()).status().is_ok();
    if !found {
        assert!(std::env::var_os("CI").is_none(), "{name} is missing");
        test_support::report_skipped_test(&format!("{name} is missing"));
    }
    found.then_some(name)
}

fn spawn(program: &str, port: u16, directory: &TempDir, options: &[String]) -> Child {
    let mut command = Command::new(program);
    if options.iter().any(|option| option == "--sentinel") {
        // A sentinel needs a configuration file, in which it stores its state.
        let file = directory.path().join("sentinel.conf");
        std::fs::write(&file, "").unwrap();
        command.arg(file);
    } else {
        command.args(["--save", ""]);
    }

    command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--dir"]);
    command.arg(directory.path()).args(options).stdout(Stdio::null()).spawn().unwrap()
}
