//! Serves one HTTP/1 connection.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use futures_util::TryFutureExt;
use http::{Request, Uri};
use hyper::body::Incoming;
use hyper::server::conn::http1::{self, UpgradeableConnection};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio_util::io::InspectReader;
use tower::ServiceExt;
use voussoir::tower::{ClientSource, RequestPermit};

use super::fragment::FragmentDetector;
use super::lingering_close::{self, LentStream};
use super::{Shutdown, head};

/// How long a client can take to send a request's headers. This timeout also closes idle
/// connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The equivalent of `HEAD_TIMEOUT` for a trusted proxy. It is longer than the 60 to 120 s for
/// which common proxies keep idle connections, because a proxy's next request can be lost if the
/// server closes the connection first.
const PROXY_HEAD_TIMEOUT: Duration = Duration::from_secs(130);

/// The maximum size of a connection's read buffer. With hyper's default of 400 kB, the connections
/// from one client network could hold 400 MB.
const MAX_BUFFER: usize = 32 << 10;

#[derive(Clone)]
pub(super) struct Http1 {
    pub(super) router: Router,
    pub(super) clients: ClientSource,
    pub(super) ignores_trailing_slash: bool,
    pub(super) shutdown: Shutdown,
}

impl Http1 {
    pub(super) async fn serve(self, stream: TcpStream, peer: SocketAddr) {
        #[cfg(target_os = "linux")]
        limit_unread_data(&stream);

        let (stream, returned) = LentStream::new(stream);
        let fragments = FragmentDetector::default();
        let detector = fragments.clone();
        let stream = InspectReader::new(stream, move |read| detector.inspect(read));

        let upgrade_permit = &Mutex::new(None::<RequestPermit>);

        let service = service_fn(|mut request: Request<Incoming>| {
            request.extensions_mut().insert(ConnectInfo(peer));
            fragments.mark(&mut request);
            if self.ignores_trailing_slash {
                remove_trailing_slash(request.uri_mut());
            }

            let response = self.router.clone().oneshot(request);
            response.map_ok(move |mut response| {
                *upgrade_permit.lock() = response.extensions_mut().remove();
                response
            })
        });

        let is_proxy = self.clients.trusts(peer.ip().to_canonical());
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(if is_proxy { PROXY_HEAD_TIMEOUT } else { HEAD_TIMEOUT })
            .max_header_size(head::MAX_HEAD)
            .max_buf_size(MAX_BUFFER)
            // Force vectored writes. Otherwise, hyper may copy a response into its own buffer and
            // drop the body early. The body holds the request's permit, which must not be released
            // before the response is sent.
            .writev(true)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades();

        let finish = UpgradeableConnection::graceful_shutdown;
        self.shutdown.clone().run_connection(connection, finish).await;

        // Wait until the stream's wrapper is dropped, which sends the stream back through
        // `returned`. After a protocol upgrade, the stream outlives hyper's connection.
        let Some(Ok(stream)) = self.shutdown.canceled.run_until_cancelled(returned).await else {
            return;
        };
        drop(upgrade_permit.lock().take());

        // Box the future, so that it takes up no memory while the connection is still open.
        let close = Box::pin(lingering_close::close(stream));
        self.shutdown.draining.run_until_cancelled(close).await;
    }
}

/// Limits the kernel memory that a client can tie up by never reading, and disconnects such a
/// client after a minute, as nginx does.
#[cfg(target_os = "linux")]
fn limit_unread_data(stream: &TcpStream) {
    let socket = socket2::SockRef::from(stream);
    let _ = socket.set_tcp_notsent_lowat(128 << 10);
    let _ = socket.set_tcp_user_timeout(Some(Duration::from_secs(60)));
}

fn remove_trailing_slash(uri: &mut Uri) {
    if let Some(path) = uri.path().strip_suffix('/').filter(|path| !path.is_empty())
        && let Ok(shorter) = format!("{path}?{}", uri.query().unwrap_or_default()).parse()
    {
        *uri = shorter;
    }
}
