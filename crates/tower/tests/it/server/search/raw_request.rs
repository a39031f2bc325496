//! Raw HTTP requests in many of the forms that a client can send, including some that HTTP forbids.
//! The gateway's tests use this file, too.

use std::fmt::{self, Write};
use std::net::SocketAddr;
use std::time::Duration;

use fastrand::Rng;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::one_of;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const MAX_FRAME: usize = 16_384;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Version {
    Http10,
    Http11,
    Http2,
}

#[derive(Clone)]
pub(super) struct RawRequest {
    pub(super) version: Version,
    pub(super) method: &'static str,
    /// The scheme. In HTTP/1, it is only sent if `authority` is set.
    scheme: String,
    authority: Option<String>,
    path: String,
    /// What follows the path, such as a query.
    suffix: String,
    /// The values of the `Host` headers, of which there can be any number.
    hosts: Vec<String>,
    pub(super) headers: Vec<(&'static str, String)>,
}

impl RawRequest {
    /// Returns the request that a browser would send.
    pub(super) fn honest(version: Version, host: &str, path: &str) -> Self {
        let is_http2 = version == Version::Http2;
        Self {
            version,
            method: "GET",
            scheme: "http".to_owned(),
            authority: is_http2.then(|| host.to_owned()),
            path: path.to_owned(),
            suffix: String::new(),
            hosts: if is_http2 { Vec::new() } else { vec![host.to_owned()] },
            headers: Vec::new(),
        }
    }

    /// Returns a copy of this request with up to three random changes. We make few changes, because
    /// a layer can only confuse two requests that look alike.
    pub(super) fn disguised(&self, random: &mut Rng) -> Self {
        let mut request = self.clone();
        for _ in 0..random.u8(1..=3) {
            match random.u8(..3) {
                0 => request.change_form(random),
                1 => request.change_host(random),
                _ => request.change_path(random),
            }
        }
        request
    }

    fn host(&self) -> String {
        self.authority.as_ref().or(self.hosts.first()).cloned().unwrap_or_default()
    }

    /// Makes a random change to the scheme, the HTTP version, or where the host is sent (in the
    /// authority or in `Host` headers).
    fn change_form(&mut self, random: &mut Rng) {
        let host = self.host();
        match random.u8(..8) {
            0 => self.authority = Some(host),
            1 => (self.authority, self.hosts) = (Some(host), Vec::new()),
            2 => (self.authority, self.hosts) = (None, vec![host]),
            3 => self.hosts.clear(),
            4 => self.hosts.push(one_of(random, [&host, "evil.example", ""]).to_owned()),
            5 => {
                self.authority = Some(host);
                one_of(random, ["https", "HTTP", "ftp"]).clone_into(&mut self.scheme);
            }
            6 => self.version = one_of(random, [Version::Http10, Version::Http11, Version::Http2]),
            _ => {
                // Use the path as the userinfo, as in `http://a@host/a`, so that the path's text
                // appears twice in the request target.
                self.path = percent_encode_one(&self.path, random);
                let user = self.path.trim_start_matches('/');
                self.authority = Some(format!("{user}@{host}"));
            }
        }
    }

    fn change_host(&mut self, random: &mut Rng) {
        let mut places = self.authority.iter_mut().chain(&mut self.hosts).collect::<Vec<_>>();
        let Some(host) = random.choice(&mut places) else { return };

        **host = match random.u8(..8) {
            0 => host.to_uppercase(),
            1 => capitalize_one(host, random),
            2 => percent_encode_one(host, random),
            3 => format!("{host}{}", one_of(random, [":80", ":443", ":8080", ":", ":080"])),
            4 => format!("{host}{}", one_of(random, [".", "/", "/api", "?", "#"])),
            5 => format!("user@{host}"),
            6 => host.split(':').next().unwrap().to_owned(),
            _ => one_of(random, ["evil.example", ""]).to_owned(),
        };
    }

    fn change_path(&mut self, random: &mut Rng) {
        let path = &self.path;
        self.path = match random.u8(..8) {
            0 => capitalize_one(path, random),
            1 | 2 => percent_encode_one(path, random),
            3 => format!("{}{path}", one_of(random, ["/", "/.", "/x/..", "/%2e", "/api"])),
            4 => format!("{path}{}", one_of(random, ["/", ";a", "%3F", "%23", "%00", "%0A", "é"])),
            5 => {
                // Make the path long, so that decoding or encoding it can push it across a length
                // limit.
                let piece = one_of(random, ["a", "%FF", "%FF", "%20", "%C3%A9", "é", "/"]);
                let length = one_of(random, [300, 9_000, 30_000, 63_000, 66_000]);
                format!("{path}{}", piece.repeat(length / piece.len()))
            }
            6 => one_of(random, ["", "*", path.trim_start_matches('/')]).to_owned(),
            _ => {
                self.suffix = one_of(random, ["?", "?a=1", "?A=1", "#a", "?#", "?/"]).to_owned();
                return;
            }
        };
    }

    pub(super) fn is_long(&self) -> bool {
        self.path.len() > 8_000
    }

    /// Sends the request on a new connection, and returns the body of the response. The result is
    /// empty if the server closes the connection or resets the stream instead.
    pub(super) async fn send(&self, server: SocketAddr) -> String {
        let mut socket = TcpStream::connect(server).await.unwrap();
        // Close the connection with a reset, which frees its port immediately.
        socket.set_zero_linger().unwrap();

        let exchange = async {
            match self.version {
                Version::Http10 => self.over_http1(&mut socket, "1.0").await,
                Version::Http11 => self.over_http1(&mut socket, "1.1").await,
                Version::Http2 => self.over_http2(&mut socket).await,
            }
        };
        let body = timeout(Duration::from_secs(30), exchange).await.expect("no response");
        String::from_utf8_lossy(&body.unwrap_or_default()).into_owned()
    }

    fn header_lines(&self) -> impl Iterator<Item = (&str, &str)> {
        let hosts = self.hosts.iter().map(|host| ("host", host.as_str()));
        hosts.chain(self.headers.iter().map(|(name, value)| (*name, value.as_str())))
    }

    async fn over_http1(&self, socket: &mut TcpStream, version: &str) -> Option<Vec<u8>> {
        let Self { method, scheme, path, suffix, .. } = self;
        let origin = self.authority.as_ref().map(|authority| format!("{scheme}://{authority}"));
        let origin = origin.unwrap_or_default();

        let mut head = format!("{method} {origin}{path}{suffix} HTTP/{version}\r\n");
        for (name, value) in self.header_lines() {
            write!(head, "{name}: {value}\r\n").unwrap();
        }
        head.push_str("connection: close\r\n\r\n");
        socket.write_all(head.as_bytes()).await.ok()?;

        let mut response = Vec::new();
        socket.read_to_end(&mut response).await.ok()?;
        let end_of_head = response.windows(4).position(|bytes| bytes == b"\r\n\r\n")?;
        Some(response.split_off(end_of_head + 4))
    }

    async fn over_http2(&self, socket: &mut TcpStream) -> Option<Vec<u8>> {
        let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        bytes.extend(frame(SETTINGS, 0, 0, &[]));
        for (index, part) in self.header_block().chunks(MAX_FRAME).enumerate() {
            let (kind, flags) = if index == 0 { (HEADERS, END_STREAM) } else { (CONTINUATION, 0) };
            bytes.extend(frame(kind, flags, 1, part));
        }
        bytes.extend(frame(CONTINUATION, END_HEADERS, 1, &[]));
        socket.write_all(&bytes).await.ok()?;

        let mut body = Vec::new();
        loop {
            let mut head = [0; 9];
            socket.read_exact(&mut head).await.ok()?;
            let [high, middle, low, kind, flags, ..] = head;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            socket.read_exact(&mut payload).await.ok()?;

            match kind {
                DATA => body.extend(payload),
                HEADERS => {}
                RST_STREAM | GOAWAY => return None,
                _ => continue,
            }
            if flags & END_STREAM != 0 {
                return Some(body);
            }
        }
    }

    /// Encodes each field as a literal, without compression (RFC 7541 §6.2.2).
    fn header_block(&self) -> Vec<u8> {
        let target = format!("{}{}", self.path, self.suffix);
        let mut fields =
            vec![(":method", self.method), (":scheme", &self.scheme), (":path", &target)];
        fields.extend(self.authority.as_deref().map(|authority| (":authority", authority)));
        fields.extend(self.header_lines());

        let mut block = Vec::new();
        for (name, value) in fields {
            block.push(0);
            push_hpack_string(&mut block, name);
            push_hpack_string(&mut block, value);
        }
        block
    }
}

/// Truncates long paths, to keep failure messages readable.
impl fmt::Debug for RawRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { version, method, scheme, path, suffix, hosts, headers, .. } = self;
        let authority = self.authority.as_deref().unwrap_or("(no authority)");
        write!(f, "{version:?} {method} {scheme} {authority:.60} {path:.60}{suffix} ")?;
        write!(f, "({} bytes of path), Host: {hosts:?}, {headers:?}", path.len())
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Appends an HPACK string (RFC 7541 §5): its length in groups of seven bits, and then its bytes.
fn push_hpack_string(block: &mut Vec<u8>, text: &str) {
    block.push(text.len().min(127) as u8);
    if let Some(mut rest) = text.len().checked_sub(127) {
        while rest >= 128 {
            block.push(rest as u8 | 128);
            rest >>= 7;
        }
        block.push(rest as u8);
    }
    block.extend(text.as_bytes());
}

fn capitalize_one(text: &str, random: &mut Rng) -> String {
    replace_one(text, random, |letter| letter.to_ascii_uppercase().to_string())
}

fn percent_encode_one(text: &str, random: &mut Rng) -> String {
    let has_capitals = random.bool();
    replace_one(text, random, |letter| {
        if has_capitals {
            format!("%{:02X}", letter as u8)
        } else {
            format!("%{:02x}", letter as u8)
        }
    })
}

/// Replaces a random one of the first 20 ASCII characters.
fn replace_one(text: &str, random: &mut Rng, replace: impl Fn(char) -> String) -> String {
    let letters: Vec<_> = text.char_indices().filter(|(_, it)| it.is_ascii()).take(20).collect();
    match random.choice(letters) {
        Some((at, letter)) => format!("{}{}{}", &text[..at], replace(letter), &text[at + 1..]),
        None => text.to_owned(),
    }
}
