//! The options of all sockets, to clients and to upstreams.

use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// The size of each buffer between an upstream and a client. A client that reads nothing fills about three.
pub(crate) const BUFFER: u32 = 64 << 10;

/// The idle time after which the kernel sends TCP keepalive probes. They also keep firewalls from dropping the
/// connection.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// Sets the options. On Linux, the connection ends if the other end accepts no data for `send_timeout`.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn configure(stream: &TcpStream, send_timeout: Option<Duration>) {
    // The connection also works if the kernel lacks an option.
    let _ = stream.set_nodelay(true);

    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE / 3);
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
    #[cfg(target_os = "linux")]
    {
        let _ = SockRef::from(stream).set_tcp_user_timeout(send_timeout);
        // Otherwise, the kernel keeps megabytes for each client that reads nothing.
        let _ = SockRef::from(stream).set_tcp_notsent_lowat(2 * BUFFER);
    }
}
