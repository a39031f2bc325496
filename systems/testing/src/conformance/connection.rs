//! Minimal clients for the wire protocols. The tests that attack a server need these clients,
//! because ordinary client libraries refuse to misbehave.

use std::fmt::Write as _;
use std::io::{self, ErrorKind};
use std::pin::pin;

use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use super::client::Response;
use super::request::{Message, Protocol};

pub(super) type Reader = BufReader<OwnedReadHalf>;

pub(super) enum Connection {
    /// HTTP/1.1, a WebSocket, or RESP: one request after the other.
    Serial(Reader, OwnedWriteHalf),
    Http2(SendRequest<Bytes>),
}

pub(super) enum Opened {
    Ready(Connection),
    /// The server has rejected the WebSocket upgrade, or a message that is sent before the request,
    /// such as a login.
    Refused(Response),
}

impl Connection {
    /// Prepares a connection for a request. Performs the handshake or upgrade, and sends any
    /// messages that must come first, such as a login.
    pub(super) async fn open(stream: TcpStream, message: &Message) -> io::Result<Opened> {
        if message.protocol == Protocol::Http2 {
            return Ok(Opened::Ready(Self::http2(stream, 1 << 20).await?));
        }

        let (reader, mut writer) = stream.into_split();
        let mut reader = BufReader::new(reader);

        if message.protocol == Protocol::WebSocket {
            let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n\
                           sec-websocket-version: 13\r\n\
                           sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";
            writer.write_all(&head(message, upgrade)).await?;
            let response = read_http(&mut reader, message).await?;
            if response.status != 101 {
                return Ok(Opened::Refused(response));
            }
        }

        for earlier in &message.opening {
            writer.write_all(&frame(message.protocol, earlier)).await?;
            let response = read(&mut reader, message).await?;
            if response.status != 200 {
                return Ok(Opened::Refused(response));
            }
        }
        Ok(Opened::Ready(Self::Serial(reader, writer)))
    }

    /// Performs the HTTP/2 handshake. `window` is the number of bytes of each response that the
    /// server can send before the client reads them.
    pub(super) async fn http2(stream: TcpStream, window: u32) -> io::Result<Self> {
        let handshake = h2::client::Builder::new().initial_window_size(window).handshake(stream);
        let (sender, driver) = handshake.await.map_err(io::Error::other)?;
        tokio::spawn(driver);
        Ok(Self::Http2(sender))
    }

    /// Sends a request, and reads its response.
    pub(super) async fn exchange(&mut self, message: &Message) -> io::Result<Response> {
        match self {
            Self::Serial(reader, writer) => {
                // Read while writing, because a server may respond, and even close the connection,
                // before it has received the whole request.
                let parts = encode(message);
                let mut response = pin!(read(reader, message));
                tokio::select! {
                    response = &mut response => response,
                    _ = write(writer, &parts) => response.await,
                }
            }
            Self::Http2(sender) => {
                let (response, _) = send_http2(sender, message, true).await?;
                read_http2(response, message).await.map_err(io::Error::other)
            }
        }
    }
}

/// Encodes a request for HTTP/1.1, a WebSocket, or RESP.
pub(super) fn encode(message: &Message) -> Vec<Bytes> {
    if message.protocol != Protocol::Http1 {
        return vec![frame(message.protocol, &message.body.concat()).into()];
    }

    let length: usize = message.body.iter().map(Bytes::len).sum();
    let mut head = head(message, &format!("content-length: {length}\r\n"));
    if length > 1 << 16 {
        return [head.into()].into_iter().chain(message.body.iter().cloned()).collect();
    }
    head.extend(message.body.concat());
    vec![head.into()]
}

pub(super) async fn write(writer: &mut OwnedWriteHalf, parts: &[Bytes]) -> io::Result<()> {
    for part in parts {
        writer.write_all(part).await?;
    }
    Ok(())
}

fn head(message: &Message, more_headers: &str) -> Vec<u8> {
    let mut head = format!("{} {} HTTP/1.1\r\n", message.method, message.target);
    for (name, value) in &message.headers {
        write!(head, "{name}: {value}\r\n").unwrap();
    }
    (head + more_headers + "\r\n").into_bytes()
}

/// Returns a WebSocket text frame (RFC 6455, 5.2), or a RESP command.
fn frame(protocol: Protocol, payload: &[u8]) -> Vec<u8> {
    if protocol == Protocol::Resp {
        let words: Vec<_> = payload.split(|&byte| byte == b' ').collect();
        let mut command = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            command.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
        }
        return command;
    }

    let length = match payload.len() {
        length @ ..126 => vec![0x80 | length as u8],
        length @ ..65_536 => [&[0xfe][..], &(length as u16).to_be_bytes()].concat(),
        length => [&[0xff][..], &(length as u64).to_be_bytes()].concat(),
    };
    // Clients must mask their frames. Use a mask of zeros, which leaves the payload unchanged.
    [&[0x81], &length[..], &[0; 4], payload].concat()
}

async fn read(reader: &mut Reader, message: &Message) -> io::Result<Response> {
    match message.protocol {
        Protocol::WebSocket => read_websocket(reader, message.refusal).await,
        Protocol::Resp => read_resp(reader).await,
        Protocol::Http1 | Protocol::Http2 => read_http(reader, message).await,
    }
}

async fn read_http(reader: &mut Reader, message: &Message) -> io::Result<Response> {
    let line = read_line(reader).await?;
    let status = line.split(' ').nth(1).and_then(|status| status.parse().ok());
    let mut response = Response::new(status.ok_or_else(|| invalid(&line))?, Vec::new());

    while let Some((name, value)) = read_line(reader).await?.split_once(':') {
        response.headers.push((name.to_owned(), value.trim().to_owned()));
    }

    let has_no_body = message.method == "HEAD" || matches!(response.status, 101 | 204 | 304);
    if has_no_body || (message.is_endless && response.status == 200) {
        return Ok(response);
    }

    if let Some(length) = response.header("content-length") {
        let length = length.parse().map_err(|_| invalid(length))?;
        read_bytes(reader, length, &mut response.body).await?;
    } else if response.header("transfer-encoding").is_some() {
        loop {
            let line = read_line(reader).await?;
            let length = u64::from_str_radix(&line, 16).map_err(|_| invalid(&line))?;
            read_bytes(reader, length, &mut response.body).await?;
            read_line(reader).await?;
            if length == 0 {
                break;
            }
        }
    } else {
        reader.read_to_end(&mut response.body).await?;
    }
    Ok(response)
}

async fn read_websocket(reader: &mut Reader, refusal: Option<&str>) -> io::Result<Response> {
    const CLOSE: u8 = 8;

    loop {
        let opcode = reader.read_u8().await? & 0x0f;
        let length = match reader.read_u8().await? {
            126 => reader.read_u16().await?.into(),
            127 => reader.read_u64().await?,
            length => length.into(),
        };
        let mut response = Response::new(200, Vec::new());
        read_bytes(reader, length, &mut response.body).await?;

        if opcode == CLOSE || refusal.is_some_and(|part| response.text().contains(part)) {
            response.status = 403;
        }
        // Skip pings and pongs, whose opcodes are higher than `CLOSE`.
        if opcode <= CLOSE {
            return Ok(response);
        }
    }
}

/// Reads a RESP2 reply. The body has one line for each of its values.
async fn read_resp(reader: &mut Reader) -> io::Result<Response> {
    let mut response = Response::new(200, Vec::new());
    let mut missing = 1;
    while missing > 0 {
        missing -= 1;
        let line = read_line(reader).await?;
        let (kind, rest) = line.split_at_checked(1).ok_or_else(|| invalid(&line))?;
        match (kind, rest.parse::<u64>()) {
            ("*", Ok(count)) => {
                missing += count;
                continue;
            }
            ("$", Ok(length)) => {
                read_bytes(reader, length, &mut response.body).await?;
                read_line(reader).await?;
            }
            _ => response.body.extend(rest.as_bytes()),
        }

        if missing > 0 {
            response.body.push(b'\n');
        }
        if kind == "-" {
            response.status = match rest.split(' ').next() {
                Some("NOAUTH" | "WRONGPASS") => 401,
                Some("NOPERM") => 403,
                _ => 400,
            };
        }
    }
    Ok(response)
}

async fn read_line(reader: &mut Reader) -> io::Result<String> {
    let mut line = String::new();
    if reader.read_line(&mut line).await? == 0 {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    line.truncate(line.trim_end().len());
    Ok(line)
}

async fn read_bytes(reader: &mut Reader, length: u64, into: &mut Vec<u8>) -> io::Result<()> {
    let read = reader.take(length).read_to_end(into).await?;
    if read as u64 == length { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) }
}

fn invalid(line: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("unexpected {line:?} in the response"))
}

/// Starts an HTTP/2 stream. Sends the body only if `is_complete`.
pub(super) async fn send_http2(
    sender: &SendRequest<Bytes>,
    message: &Message,
    is_complete: bool,
) -> io::Result<(ResponseFuture, SendStream<Bytes>)> {
    let mut request = http::Request::builder().method(message.method.as_str());
    for (name, value) in &message.headers {
        request = match name.as_str() {
            "host" => request.uri(format!("http://{value}{}", message.target)),
            _ => request.header(name, value.as_bytes()),
        };
    }
    let request = request.body(()).map_err(io::Error::other)?;

    let send = async {
        let mut sender = sender.clone().ready().await?;
        let (response, mut body) =
            sender.send_request(request, is_complete && message.body.is_empty())?;
        if is_complete {
            for (index, part) in message.body.iter().enumerate() {
                body.send_data(part.clone(), index + 1 == message.body.len())?;
            }
        }
        Ok::<_, h2::Error>((response, body))
    };
    send.await.map_err(io::Error::other)
}

async fn read_http2(response: ResponseFuture, message: &Message) -> Result<Response, h2::Error> {
    let (head, mut body) = response.await?.into_parts();
    let mut response = Response::new(head.status.as_u16(), Vec::new());
    for (name, value) in &head.headers {
        let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
        response.headers.push((name.to_string(), value));
    }

    if message.is_endless && response.status == 200 {
        return Ok(response);
    }

    while let Some(part) = body.data().await {
        let part = part?;
        body.flow_control().release_capacity(part.len())?;
        response.body.extend_from_slice(&part);
    }
    Ok(response)
}
