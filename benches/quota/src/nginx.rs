//! An nginx that limits its requests with `limit_req`.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;
use std::{fs, io, thread};

use tempfile::TempDir;

/// How nginx answers the requests above its limit.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Refusal {
    /// Status 429 with `Retry-After: 1`.
    RetryAfter,
    /// The given status, without `Retry-After`. nginx uses 503 by default.
    Status(u16),
}

pub(crate) struct Nginx {
    process: Child,
    address: SocketAddr,
    directory: TempDir,
}

impl Nginx {
    pub(crate) fn start(per_second: u32, burst: u32, refusal: Refusal) -> io::Result<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let directory = tempfile::tempdir()?;
        fs::write(
            directory.path().join("nginx.conf"),
            config(address, per_second, burst, refusal),
        )?;

        let process = spawn(directory.path())?;
        let nginx = Self { process, address, directory };

        for _ in 0..100 {
            if TcpStream::connect(address).is_ok() {
                return Ok(nginx);
            }
            thread::sleep(Duration::from_millis(50));
        }
        Err(io::Error::other("nginx does not listen after 5 s"))
    }

    /// Kills the server, and starts it again after `time`.
    pub(crate) async fn stop_for(&mut self, time: Duration) -> io::Result<()> {
        self.process.kill()?;
        self.process.wait()?;

        tokio::time::sleep(time).await;
        self.process = spawn(self.directory.path())?;
        Ok(())
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/", self.address)
    }

    /// Returns the number of requests in the access log.
    pub(crate) fn requests(&self) -> io::Result<usize> {
        // Wait briefly, because nginx logs a request only after it has sent the response.
        thread::sleep(Duration::from_millis(100));
        Ok(fs::read_to_string(self.directory.path().join("access.log"))?.lines().count())
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn spawn(directory: &Path) -> io::Result<Child> {
    Command::new("nginx")
        .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
        .arg(directory)
        .spawn()
        .map_err(|error| io::Error::other(format!("cannot start nginx: {error}")))
}

fn config(address: SocketAddr, per_second: u32, burst: u32, refusal: Refusal) -> String {
    let burst = if burst == 0 { String::new() } else { format!("burst={burst} nodelay") };
    // An empty value makes nginx leave out the `Retry-After` header.
    let (status, wait) = match refusal {
        Refusal::RetryAfter => (429, "1"),
        Refusal::Status(status) => (status, "''"),
    };

    // The location uses `empty_gif`, because `return` would answer before `limit_req` runs.
    format!(
        "daemon off;
        master_process off;
        pid nginx.pid;
        error_log stderr crit;
        events {{}}
        http {{
            access_log access.log;
            client_body_temp_path temp;
            fastcgi_temp_path temp;
            proxy_temp_path temp;
            scgi_temp_path temp;
            uwsgi_temp_path temp;

            limit_req_zone $binary_remote_addr zone=quota:1m rate={per_second}r/s;
            limit_req_status {status};
            map $status $retry_after {{ 429 {wait}; }}

            server {{
                listen {address};
                location / {{
                    limit_req zone=quota {burst};
                    add_header Retry-After $retry_after always;
                    empty_gif;
                }}
            }}
        }}"
    )
}
