//! Runs PostgreSQL, Redis, and S3 servers. The suite starts its own, so that its faults do not
//! disturb other tests.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::Result;
use super::ports::PortRange;
use super::process::{Process, is_listening, output};
use super::request::unique;
use super::system::Dependency;
use crate::{installed, require};

/// The name of the PostgreSQL user. The READMEs use the same user name and bucket name.
pub(super) const USER: &str = "user";
const BUCKET: &str = "bucket";

const S3_KEY: &str = "test";
const S3_SECRET: &str = "testtest";

#[derive(Debug)]
pub(super) struct Server {
    pub(super) process: Process,
    kind: Dependency,
    ports: PortRange,
    _directory: TempDir,
}

impl Server {
    /// Returns whether the programs for a dependency are installed. If not, also prints `SKIPPED`,
    /// or panics in CI.
    pub(super) fn is_installed(kind: Dependency) -> bool {
        match kind {
            Dependency::Postgres => require(postgres().is_some(), "PostgreSQL is not installed"),
            Dependency::Redis => installed("redis-server"),
            Dependency::S3 => installed("weed") && installed("curl"),
            Dependency::Peer => true,
        }
    }

    /// Starts a server without data, and waits until it is ready.
    pub(super) fn start(kind: Dependency) -> Result<Self> {
        let directory = TempDir::new()?;
        let ports = PortRange::reserve(8)?;
        let command = match kind {
            Dependency::Postgres => prepare_postgres(directory.path(), &ports)?,
            Dependency::Redis => prepare_redis(directory.path(), &ports),
            Dependency::S3 => prepare_s3(directory.path(), &ports),
            Dependency::Peer => unreachable!("a peer is a node"),
        };

        Self::run(kind, command, ports, directory)
    }

    /// Starts a PostgreSQL or Redis that accepts only TLS, with `server.crt` and `server.key` from
    /// a directory.
    pub(super) fn start_with_tls(kind: Dependency, certificates: &Path) -> Result<Self> {
        let directory = TempDir::new()?;
        let ports = PortRange::reserve(1)?;

        let mut command;
        if kind == Dependency::Postgres {
            command = prepare_postgres(directory.path(), &ports)?;
            command.arg("--ssl=on");

            let data = directory.path().join("data");
            fs::write(data.join("pg_hba.conf"), "hostssl all all 127.0.0.1/32 trust\n")?;
            for file in ["server.crt", "server.key"] {
                fs::copy(certificates.join(file), data.join(file))?;
                chown(data.join(file), Some(data.metadata()?.uid()), None)?;
            }
        } else {
            command = prepare_redis(directory.path(), &ports);
            command.args(["--port", "0", "--tls-port", &ports.address(0).port().to_string()]);
            command.args(["--tls-auth-clients", "no"]);
            command.arg("--tls-cert-file").arg(certificates.join("server.crt"));
            command.arg("--tls-key-file").arg(certificates.join("server.key"));
        }

        Self::run(kind, command, ports, directory)
    }

    fn run(
        kind: Dependency,
        command: Command,
        ports: PortRange,
        directory: TempDir,
    ) -> Result<Self> {
        let process = Process::start(command, directory.path().join("log"))?;
        let mut server = Self { process, kind, ports, _directory: directory };
        server.wait_until_ready()?;
        Ok(server)
    }

    /// Starts the server after a kill. PostgreSQL and S3 keep their data, and Redis loses it.
    ///
    /// This must not block the thread, because the test's simulated users run on the same thread.
    /// S3 needs 15 s to restart, and a node would close the connection of a user who stays silent
    /// for that long.
    pub(super) async fn restart(mut self) -> Result<Self> {
        // Retry, because PostgreSQL refuses to start while a process of the previous instance still
        // exists.
        for _ in 0..20 {
            // Start the process on this thread, because the process is killed when the thread that
            // started it exits. Only `wait_until_ready` moves to a blocking thread.
            self.process.restart()?;
            let wait = move || (self.wait_until_ready().is_ok(), self);
            let is_ready;
            (is_ready, self) = tokio::task::spawn_blocking(wait).await?;
            if is_ready {
                return Ok(self);
            }

            self.process.kill();
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        }
        Err(format!("{:?} does not start again\n{}", self.kind, self.process.tail()).into())
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.ports.address(0)
    }

    /// Creates an empty namespace, and returns its name. This is a database in PostgreSQL, and a
    /// key prefix in S3.
    pub(super) fn create_namespace(&self) -> Result<String> {
        let name = unique();
        if self.kind == Dependency::Postgres {
            self.create_database(&name)?;
        }
        Ok(name)
    }

    pub(super) fn create_database(&self, name: &str) -> Result {
        sql(self.address(), "postgres", &format!("create database \"{name}\"")).map(drop)
    }

    /// Adds the options that make `node` use `namespace` on this server. `address` is the address
    /// of the server, or of a proxy in front of the server.
    pub(super) fn configure(&self, node: &mut Command, address: SocketAddr, namespace: &str) {
        match self.kind {
            Dependency::Postgres => {
                node.args(["--store", &format!("postgres://{USER}@{address}/{namespace}")])
            }
            Dependency::Redis => node.args(["--redis", &format!("redis://{address}")]),
            Dependency::S3 => node
                .args(["--objects", &format!("s3://{BUCKET}/{namespace}")])
                .envs(s3_env(address)),
            Dependency::Peer => unreachable!("a peer is a node"),
        };
    }

    /// Returns the number of bytes that are stored in a namespace, not counting PostgreSQL's dead
    /// rows.
    pub(super) fn stored(&self, namespace: &str) -> Result<u64> {
        match self.kind {
            Dependency::Postgres => {
                let query = "select coalesce(sum((xpath('//size/text()', query_to_xml(format(
                                 'select sum(octet_length(t::text)) as size from %I t', tablename
                             ), false, true, '')))[1]::text::bigint), 0)
                             from pg_tables where schemaname = 'public'";
                Ok(sql(self.address(), namespace, query)?.trim().parse()?)
            }
            Dependency::S3 => self.stored_objects(namespace),
            Dependency::Redis | Dependency::Peer => Ok(0),
        }
    }

    fn stored_objects(&self, namespace: &str) -> Result<u64> {
        let mut total = 0;
        let mut last = String::new();

        loop {
            let marker = last.replace('/', "%2F");
            let page = s3(self.address(), "GET", &format!("?marker={marker}&prefix={namespace}"))?;
            for size in elements(&page, "Size") {
                total += size.parse::<u64>()?;
            }
            match elements(&page, "Key").pop() {
                Some(key) if page.contains("<IsTruncated>true") => key.clone_into(&mut last),
                _ => return Ok(total),
            }
        }
    }

    fn wait_until_ready(&mut self) -> Result {
        let address = self.address();
        let kind = self.kind;
        let works = || match kind {
            Dependency::Postgres => sql(address, "postgres", "select 1").is_ok(),
            Dependency::S3 => {
                // Create the bucket. Ignore the error if it already exists.
                _ = s3(address, "PUT", "");
                ["/ready", "/still/ready"].iter().all(|path| s3(address, "PUT", path).is_ok())
            }
            Dependency::Redis | Dependency::Peer => true,
        };
        self.process.wait_until(|| is_listening(address) && works())
    }
}

pub(super) fn s3_env(address: SocketAddr) -> [(&'static str, String); 4] {
    [
        ("AWS_ACCESS_KEY_ID", S3_KEY.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", S3_SECRET.to_owned()),
        ("AWS_ALLOW_HTTP", "true".to_owned()),
        ("AWS_ENDPOINT", format!("http://{address}")),
    ]
}

/// Returns the `bin` directory of the newest PostgreSQL version in Debian's install location.
fn postgres() -> Option<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    versions
        .map(|version| version.path().join("bin"))
        .filter(|bin| bin.join("initdb").exists())
        .max()
}

fn prepare_postgres(directory: &Path, ports: &PortRange) -> Result<Command> {
    let programs = postgres().ok_or("PostgreSQL is not installed")?;
    // PostgreSQL refuses to run as root, so switch to the `postgres` user in that case.
    let is_root = directory.metadata()?.uid() == 0;
    if is_root {
        output(Command::new("chown").arg("postgres").arg(directory))?;
    }

    let command = |program: &str| {
        let mut command = Process::command(directory);
        if is_root {
            command.args(["--reuid", "postgres", "--regid", "postgres", "--clear-groups"]);
        }
        command.arg(programs.join(program)).args(["-D", "data"]);
        command
    };

    let settings = ["--auth=trust", "--no-sync", "--no-locale", "--encoding=UTF8"];
    output(command("initdb").args(settings).args(["--username", USER]))?;

    let mut server = command("postgres");
    server.args(["-h", "127.0.0.1", "-p", &ports.address(0).port().to_string(), "-k", ""]);
    // `fsync` is not needed, because killing a process does not lose the kernel's page cache. Use
    // `mmap` for shared memory, because the other kinds would be left behind after a kill.
    server.args(["--fsync=off", "--max_connections=500", "--dynamic_shared_memory_type=mmap"]);
    Ok(server)
}

fn prepare_redis(directory: &Path, ports: &PortRange) -> Command {
    let mut command = Process::command(directory);
    command.args(["redis-server", "--bind", "127.0.0.1", "--save", ""]);
    command.args(["--port", &ports.address(0).port().to_string()]);
    command
}

fn prepare_s3(directory: &Path, ports: &PortRange) -> Command {
    let mut command = Process::command(directory);
    command.args(["weed", "server", "-dir=.", "-ip=127.0.0.1", "-s3", "-s3.port.iceberg=0"]);
    command.args(["-master.peers=none", "-master.volumeSizeLimitMB=1000", "-volume.max=100"]);
    // Make SeaweedFS create one volume at a time. By default, the first write creates seven, which
    // blocks other writes for 15 s after startup.
    command.env("WEED_MASTER_VOLUME_GROWTH_COPY_1", "1");

    for (index, part) in (0..).step_by(2).zip(["s3", "master", "volume", "filer"]) {
        command.arg(format!("-{part}.port={}", ports.address(index).port()));
        command.arg(format!("-{part}.port.grpc={}", ports.address(index + 1).port()));
    }
    command.envs(s3_env(ports.address(0)));
    command
}

fn sql(address: SocketAddr, database: &str, statement: &str) -> Result<String> {
    let psql = postgres().ok_or("PostgreSQL is not installed")?.join("psql");
    let url = format!("postgres://{USER}@{address}/{database}");
    output(Command::new(psql).args([&url, "--no-psqlrc", "--tuples-only", "--command", statement]))
}

fn s3(address: SocketAddr, method: &str, rest: &str) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--max-time", "20", "--request", method]);
    curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", &format!("{S3_KEY}:{S3_SECRET}")]);
    curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
    if rest.starts_with('/') {
        curl.args(["--header", "content-type: text/plain", "--data", "content"]);
    }
    output(curl.arg(format!("http://{address}/{BUCKET}{rest}")))
}

/// Returns the content of all XML elements with this name.
fn elements<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    let tag = format!("<{name}>");
    xml.split(&tag).skip(1).filter_map(|rest| rest.split('<').next()).collect()
}
