//! An nginx that limits its requests with `limit_req`.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command};
use std::time::Duration;
use std::{fs, io, thread};

use tempfile::TempDir;

pub(crate) struct Nginx {
    process: Child,
    address: SocketAddr,
    directory: TempDir,
}

impl Nginx {
    /// Starts a server that answers the excess with status 429 and `Retry-After: 1`.
    pub(crate) fn start(per_second: u32, burst: u32) -> io::Result<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        let directory = tempfile::tempdir()?;
        fs::write(directory.path().join("nginx.conf"), config(address, per_second, burst))?;

        let process = Command::new("nginx")
            .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
            .arg(directory.path())
            .spawn()
            .map_err(|error| io::Error::other(format!("cannot start nginx: {error}")))?;
        let nginx = Self { process, address, directory };

        for _ in 0..100 {
            if TcpStream::connect(address).is_ok() {
                return Ok(nginx);
            }
            thread::sleep(Duration::from_millis(50));
        }
        Err(io::Error::other("nginx does not listen after 5 s"))
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/", self.address)
    }

    /// Returns the number of requests in the access log.
    pub(crate) fn requests(&self) -> io::Result<usize> {
        // nginx logs a request after it has sent the response.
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

fn config(address: SocketAddr, per_second: u32, burst: u32) -> String {
    let burst = if burst == 0 { String::new() } else { format!("burst={burst} nodelay") };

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
            limit_req_status 429;
            map $status $retry_after {{ 429 1; }}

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
