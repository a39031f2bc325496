//! A load generator, which measures the throughput and the latency of a program.

use std::time::{Duration, Instant};
use std::{fmt, io};

use futures_util::future::join_all;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::Program;

/// The behavior of a program under load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The number of requests, including the `failures`. Despite the field's name, a request also
    /// counts if it got no response, because its connection broke or could not be opened.
    pub responses: usize,
    /// The number of requests that got a status above 399 or a malformed response, or whose
    /// connection broke or could not be opened.
    pub failures: usize,
    /// The length of the measurement.
    pub duration: Duration,
    /// The CPU time that the program used on all cores together.
    pub cpu: Duration,
    /// The median latency. If there were any `GET` requests, only those count.
    pub p50: Duration,
    /// The 99th percentile of the same latencies.
    pub p99: Duration,
}

impl Load {
    /// Returns the throughput in requests per CPU second. Failed requests count, too, so check that
    /// `failures` is 0 before you rely on the result.
    pub fn per_core(&self) -> f64 {
        self.responses as f64 / self.cpu.as_secs_f64()
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rate = self.responses as f64 / self.duration.as_secs_f64();
        let Self { failures, p50, p99, .. } = self;
        let per_core = self.per_core();
        write!(
            f,
            "{rate:.0}/s, {per_core:.0}/s per core, \
             P50 {p50:.1?}, P99 {p99:.1?}, {failures} failures"
        )
    }
}

/// Sends requests for `duration` over the given number of connections, each as fast as the program
/// responds. `request` gets a request's number, and returns its method, path, and body.
pub async fn load(
    program: &Program,
    connections: usize,
    duration: Duration,
    request: impl Fn(usize) -> (&'static str, String, String) + Sync,
) -> Load {
    let start = Instant::now();
    let cpu = program.cpu();

    let clients = (0..connections).map(async |client| {
        let mut latencies = Vec::new();
        let mut requests = 0;
        let mut failures = 0;
        let mut connection = None;

        while start.elapsed() < duration {
            let (method, path, body) = request(client + connections * requests);
            let sent = Instant::now();
            let status = exchange(&mut connection, program, method, &path, &body).await;
            requests += 1;
            latencies.push((method == "GET", sent.elapsed()));
            if !matches!(status, Ok(..400)) {
                failures += 1;
                connection = None;
            }
        }
        (latencies, requests, failures)
    });

    let clients = join_all(clients).await;
    let failures = clients.iter().map(|(.., failures)| failures).sum();
    let responses = clients.iter().map(|(_, requests, _)| requests).sum();

    let mut latencies: Vec<_> = clients.into_iter().flat_map(|(latencies, ..)| latencies).collect();
    let has_reads = latencies.iter().any(|&(is_read, _)| is_read);
    latencies.retain(|&(is_read, _)| is_read || !has_reads);
    latencies.sort_unstable();

    Load {
        responses,
        failures,
        duration: start.elapsed(),
        cpu: program.cpu().saturating_sub(cpu),
        p50: latencies[latencies.len() / 2].1,
        p99: latencies[latencies.len() * 99 / 100].1,
    }
}

/// Sends a request and reads the response. Returns its status.
async fn exchange(
    connection: &mut Option<BufReader<TcpStream>>,
    program: &Program,
    method: &str,
    path: &str,
    body: &str,
) -> io::Result<u16> {
    if connection.is_none() {
        let stream = TcpStream::connect(program.address).await?;
        stream.set_nodelay(true)?;
        *connection = Some(BufReader::new(stream));
    }

    let connection = connection.as_mut().expect("just connected");
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: {}\r\ncontent-length: {}\r\n\r\n{body}",
        program.address,
        body.len()
    );
    connection.get_mut().write_all(request.as_bytes()).await?;
    read_response(connection).await
}

/// Reads a response, and returns its status. A body must have a `Content-Length`, because this
/// cannot decode chunks, and would take them for the start of the next response.
async fn read_response(connection: &mut (impl AsyncBufRead + Unpin)) -> io::Result<u16> {
    let mut line = String::new();
    connection.read_line(&mut line).await?;
    let status = parse_status(&line).ok_or(io::ErrorKind::InvalidData)?;

    let mut length = matches!(status, 204 | 304).then_some(0);
    loop {
        line.clear();
        connection.read_line(&mut line).await?;
        if line == "\r\n" {
            break;
        }

        let (name, value) = line.split_once(':').ok_or(io::ErrorKind::InvalidData)?;
        if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse().ok();
        }
    }

    let length = length.ok_or(io::ErrorKind::InvalidData)?;
    let mut body = vec![0; length];
    connection.read_exact(&mut body).await?;
    Ok(status)
}

fn parse_status(line: &str) -> Option<u16> {
    let (code, _reason) = line.strip_prefix("HTTP/1.1 ")?.split_once(' ')?;
    code.parse().ok().filter(|status| (200..600).contains(status))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::read_response;

    fn status_of(response: &str) -> Option<u16> {
        read_response(&mut response.as_bytes()).now_or_never().unwrap().ok()
    }

    #[test]
    fn only_a_well_formed_response_has_a_status() {
        assert_eq!(status_of("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi"), Some(200));
        assert_eq!(status_of("HTTP/1.1 204 No Content\r\n\r\n"), Some(204));

        for malformed in [
            "hello\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 abc OK\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 000 OK\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 200 OK\r\nhello\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: two\r\n\r\nhi",
            "HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nhi",
            "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n",
            "HTTP/1.1 200 OK\r\n\r\nhi",
        ] {
            assert_eq!(status_of(malformed), None, "{malformed:?}");
        }
    }
}
