//! A simulated user, with its own address, credentials, and ids.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fmt, io};

use serde_json::Value;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use super::Result;
use super::connection::{Connection, Opened};
use super::request::{Message, Request};

/// How much longer than the server's deadline a client waits, so that it receives a response that
/// is sent at the deadline, even on a busy machine.
const GRACE: Duration = Duration::from_secs(5);

/// How long a client with `is_patient` keeps retrying a request that gets 429 or 503.
const PATIENCE: Duration = Duration::from_secs(30);

/// A node's addresses, keyed by the command-line option that sets each of them.
pub(super) type Ports = BTreeMap<&'static str, SocketAddr>;

/// A client of the system. It has its own loopback address, and opens a connection for each
/// request.
#[derive(Clone, Debug)]
pub struct Client {
    address: Ipv4Addr,
    /// The nodes that this client knows. Its requests go to the first one.
    nodes: Vec<Ports>,
    deadline: Duration,
    credentials: Option<(String, String)>,
    values: BTreeMap<String, String>,
    /// The example requests that this client will send.
    pub(super) examples: Vec<Request>,
    /// Whether the client waits and retries after a 429 or 503, for example while it sets up a test
    /// scenario.
    pub(super) is_patient: bool,
    /// The completed requests of this client and its clones.
    log: Arc<Mutex<Vec<Exchange>>>,
}

/// A completed request.
#[derive(Clone, Debug)]
pub(super) struct Exchange {
    pub(super) line: String,
    pub(super) latency: Duration,
    /// The error message if the connection failed, or if the server did not respond in time or sent
    /// a 429 or 503 without `Retry-After`. None of these is acceptable, even while a fault is
    /// injected.
    pub(super) violation: Option<String>,
}

impl Client {
    pub(super) fn new(nodes: Vec<Ports>, deadline: Duration) -> Self {
        Self {
            address: next_address(),
            nodes,
            deadline,
            credentials: None,
            values: BTreeMap::new(),
            examples: Vec::new(),
            is_patient: false,
            log: Arc::default(),
        }
    }

    /// Sends this header as the client's credentials from now on, replacing any earlier ones.
    pub fn authenticate(&mut self, header: &str, value: &str) {
        self.credentials = Some((header.to_ascii_lowercase(), value.to_owned()));
    }

    /// Stores the value of a [placeholder](Request).
    pub fn set(&mut self, name: &str, value: &str) {
        self.values.insert(name.to_owned(), value.to_owned());
    }

    /// Returns the value of a placeholder.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Returns whether any example request that this client will send contains the placeholder
    /// `name`. If not, [`sign_up`](super::System::sign_up) can skip the expensive work of creating
    /// that placeholder's value, such as hashing a password or transcoding a video.
    pub fn needs(&self, name: &str) -> bool {
        self.examples.iter().any(|example| example.contains(&format!("{name}}}")))
    }

    /// Returns a copy of this client that sends its requests to the next node. With one node, that
    /// is the same node.
    #[must_use]
    pub fn on_next_node(&self) -> Self {
        let mut client = self.clone();
        client.nodes.rotate_left(1);
        client
    }

    /// Sends a request, and returns its response.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no response within the deadline, or if a 429 or 503 lacks
    /// `Retry-After`.
    pub async fn send(&self, request: impl Into<Request>) -> Result<Response> {
        let request = request.into();
        let start = Instant::now();

        loop {
            let response = self.send_once(&request).await?;
            if !(self.is_patient && response.is_overload() && start.elapsed() < PATIENCE) {
                return Ok(response);
            }
            sleep(Duration::from_millis(250)).await;
        }
    }

    /// Like [`send`](Self::send), but the request must succeed.
    ///
    /// # Errors
    ///
    /// Also returns an error if the status is 400 or above.
    pub async fn ok(&self, request: impl Into<Request>) -> Result<Response> {
        let request = request.into();
        let line = request.line();
        let response = self.send(request).await?;
        ensure!(response.status < 400, "`{line}` got {response}");
        Ok(response)
    }

    async fn send_once(&self, request: &Request) -> Result<Response> {
        let start = Instant::now();
        let exchange = async {
            let message = self.fill(request);
            match Connection::open(self.connect(request).await?, &message).await? {
                Opened::Ready(mut connection) => connection.exchange(&message).await,
                Opened::Refused(response) => Ok(response),
            }
        };
        let result = match timeout(self.deadline + GRACE, exchange).await {
            Ok(Ok(response)) => response.check_retry_after().map(|()| response),
            Ok(Err(error)) => Err(format!("no answer: {error}")),
            Err(_) => Err(format!("no answer within its deadline of {:?}", self.deadline)),
        };

        let line = request.line();
        let result = result.map_err(|problem| format!("`{line}` got {problem}"));
        let violation = result.as_ref().err().cloned();
        self.log.lock().unwrap().push(Exchange { line, latency: start.elapsed(), violation });
        Ok(result?)
    }

    pub(super) fn server(&self, request: &Request) -> SocketAddr {
        *self.nodes[0].get(request.port).expect("the description names the port")
    }

    pub(super) async fn connect(&self, request: &Request) -> io::Result<TcpStream> {
        self.connect_with(TcpSocket::new_v4()?, request).await
    }

    pub(super) async fn connect_with(
        &self,
        socket: TcpSocket,
        request: &Request,
    ) -> io::Result<TcpStream> {
        socket.bind((self.address, 0).into())?;
        let stream = socket.connect(self.server(request)).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// Replaces the placeholders in a request, and adds the default headers that it does not set
    /// itself.
    pub(super) fn fill(&self, request: &Request) -> Message {
        let token = self.credentials.as_ref().and_then(|(_, value)| value.rsplit(' ').next());
        let mut values = self.values.clone();
        values.insert("token".to_owned(), token.unwrap_or("none").to_owned());
        let mut message = request.fill(values);

        // Pretend to be a browser. Systems leave bots out of their statistics, so a request from a
        // bot would cause them less work.
        let agent = ("user-agent".to_owned(), "Mozilla/5.0 Firefox/140.0".to_owned());
        let host = ("host".to_owned(), self.server(request).to_string());
        let credentials = self.credentials.clone().filter(|_| !request.is_anonymous);

        for header in [host, agent].into_iter().chain(credentials) {
            if message.headers.iter().all(|(name, _)| *name != header.0) {
                message.headers.push(header);
            }
        }
        message
    }

    /// Returns a copy of this client with a new IP address, which no rate limit has seen yet.
    pub(super) fn moved(&self) -> Self {
        Self { address: next_address(), ..self.clone() }
    }

    /// Returns a copy of this client with the fixed IP address from which `accounts::sign_up`
    /// creates accounts.
    pub(super) fn at_admin_address(&self) -> Self {
        Self { address: Ipv4Addr::new(127, 0, 0, 2), ..self.clone() }
    }

    /// Returns a client at a new address that has this client's credentials, but fills its
    /// placeholders with the values of `other`, such as its ids.
    pub(super) fn with_ids_of(&self, other: &Self) -> Self {
        Self { values: other.values.clone(), ..self.moved() }
    }

    /// Returns a copy of this client that knows only the node to which it currently sends its
    /// requests.
    pub(super) fn pinned(&self) -> Self {
        Self { nodes: self.nodes[..1].to_vec(), ..self.clone() }
    }

    /// Removes and returns the log of completed requests.
    pub(super) fn take_log(&self) -> Vec<Exchange> {
        std::mem::take(&mut self.log.lock().unwrap())
    }
}

/// Returns a loopback address in a /24 network of its own. After 65,000 calls, the networks repeat.
fn next_address() -> Ipv4Addr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let [_, _, high, low] = (256 + NEXT.fetch_add(1, Ordering::Relaxed) % 65_000).to_be_bytes();
    Ipv4Addr::new(127, high, low, 2)
}

/// The response of the system.
#[derive(Clone, Debug)]
pub struct Response {
    /// The HTTP status, or its equivalent in the [other protocols](Request::websocket).
    pub status: u16,
    /// The body. It is empty if the response is [endless](Request::endless).
    pub body: Vec<u8>,
    pub(super) headers: Vec<(String, String)>,
}

impl Response {
    pub(super) fn new(status: u16, body: Vec<u8>) -> Self {
        Self { status, body, headers: Vec::new() }
    }

    /// Returns the value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    /// Returns the body as a string.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns the string or number at a JSON pointer, such as `/code`.
    ///
    /// # Errors
    ///
    /// Returns an error if the body is not JSON, or has no such value.
    pub fn field(&self, pointer: &str) -> Result<String> {
        let json: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        match json.pointer(pointer) {
            Some(Value::String(string)) => Ok(string.clone()),
            Some(Value::Number(number)) => Ok(number.to_string()),
            _ => Err(format!("`{pointer}` is missing from {self}").into()),
        }
    }

    pub(super) fn is_overload(&self) -> bool {
        matches!(self.status, 429 | 503)
    }

    pub(super) fn check_retry_after(&self) -> Result<(), String> {
        if self.is_overload() && self.header("retry-after").is_none() {
            return Err(format!("no `Retry-After` with {self}"));
        }
        Ok(())
    }
}

/// Shows the status and the start of the body.
impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = String::from_utf8_lossy(&self.body[..self.body.len().min(200)]);
        write!(f, "{} {}", self.status, start.escape_debug().to_string().replace("\\\"", "\""))
    }
}
