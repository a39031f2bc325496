//! Runs real proxies on free ports. The tests of `examples/shop` and the gateway use this file,
//! too.

#![allow(dead_code, reason = "each user of this file needs only some of the proxies")]

use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs};

use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// A running proxy. If its program is missing, the constructors report the test as skipped and
/// return `None`, or panic in CI.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    process: Child,
    directory: TempDir,
}

impl Proxy {
    /// Starts nginx. `http` gets the address to listen on, and returns the `http` block's content.
    pub(crate) async fn nginx(http: impl FnOnce(SocketAddr) -> String) -> Option<Self> {
        let address = free_address();
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary = temporary.map(|name| format!("{name}_temp_path {name};")).concat();
        let config = format!(
            "daemon off; master_process off; pid pid; events {{}}
             http {{ access_log off; {temporary} {} }}",
            http(address)
        );
        Self::start("nginx", "-e stderr -c config -p", &config, address).await
    }

    /// Starts HAProxy with these lines in its `listen` section.
    pub(crate) async fn haproxy(lines: &str) -> Option<Self> {
        let address = free_address();
        let config = format!(
            "global
                maxconn 400
            listen proxy
                bind {address}
                mode http
                timeout connect 5s
                timeout client 50s
                timeout server 50s
                {lines}\n"
        );
        Self::start("haproxy", "-W -db -f config -C", &config, address).await
    }

    /// Starts Varnish with these options on its command line.
    pub(crate) async fn varnish(options: &str) -> Option<Self> {
        let address = free_address();
        let arguments = format!("-F -j none -a {address} {options} -p vsl_space=1M -n");
        Self::start("varnishd", &arguments, "", address).await
    }

    /// Sends a signal, such as `USR2`, which makes HAProxy reload.
    pub(crate) fn signal(&self, name: &str) {
        let command = format!("kill -{name} {}", self.process.id());
        _ = Command::new("sh").args(["-c", &command]).status();
    }

    /// Runs a program whose last argument is a directory with the file `config`.
    async fn start(
        program: &str,
        arguments: &str,
        config: &str,
        address: SocketAddr,
    ) -> Option<Self> {
        let directory = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        fs::write(directory.path().join("config"), config).unwrap();
        let log = fs::File::create(directory.path().join("log")).unwrap();

        let mut command = Command::new(program);
        command.args(arguments.split(' ')).arg(directory.path()).current_dir(&directory);
        let Ok(process) = command.stdout(Stdio::null()).stderr(log).spawn() else {
            assert!(env::var_os("CI").is_none(), "{program} is not installed");
            test_support::report_skipped_test(&format!("{program} is missing"));
            return None;
        };

        let mut proxy = Self { address, process, directory };
        proxy.wait_until_ready().await;
        Some(proxy)
    }

    async fn wait_until_ready(&mut self) {
        let deadline = Instant::now() + Duration::from_mins(2);
        while TcpStream::connect(self.address).await.is_err() {
            if self.process.try_wait().unwrap().is_some() || deadline < Instant::now() {
                let log = fs::read_to_string(self.directory.path().join("log")).unwrap();
                panic!("the proxy did not start: {log}");
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // Send `SIGTERM` instead of `SIGKILL`, so that the proxy also stops its worker process.
        // Repeat the signal, because a proxy can miss it while it starts or reloads.
        for _ in 0..500 {
            if !matches!(self.process.try_wait(), Ok(None)) {
                return;
            }
            self.signal("TERM");
            std::thread::sleep(Duration::from_millis(20));
        }
        _ = self.process.kill();
    }
}

fn free_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}
