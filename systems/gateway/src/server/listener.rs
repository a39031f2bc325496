//! The sockets that accept connections. The program can take them over from systemd or from the
//! process that it replaces, so that they stay open during a restart.

use std::io;
use std::net::{SocketAddr, TcpListener};

use listenfd::ListenFd;
use parking_lot::Mutex;
use socket2::SockRef;

/// The number of connections that may wait to be accepted. With tokio's default of 128, the kernel
/// resets some connections during a burst. With a much longer queue, one client's flood would delay
/// the connections of all others.
const BACKLOG: i32 = 1024;

/// The listeners that the process inherited at startup and has not used yet.
static INHERITED: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());

/// Takes over the listeners that `LISTEN_FDS` announces. Changes the environment, so call it before
/// other threads start.
pub(crate) fn inherit() {
    let mut all = ListenFd::from_env();
    let listeners = (0..all.len()).filter_map(|index| all.take_tcp_listener(index).ok().flatten());
    INHERITED.lock().extend(listeners);
}

/// Closes the inherited listeners that `listen` has not taken.
pub(crate) fn close_unused() {
    INHERITED.lock().clear();
}

/// Returns the inherited listener with this address, or a new one.
pub(crate) async fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    // If `0.0.0.0:8080` is requested, also accept an inherited listener on `[::]:8080`. systemd
    // opens such a listener for `ListenStream=8080`, and it serves IPv4 too.
    let fits = |other: SocketAddr| {
        let serves_all = other.is_ipv6() && other.ip().is_unspecified();
        other == address || serves_all && address == ([0; 4], other.port()).into()
    };
    let inherited = {
        let mut all = INHERITED.lock();
        let index = all.iter().position(|other| other.local_addr().is_ok_and(fits));
        index.map(|index| all.swap_remove(index))
    };

    if let Some(listener) = inherited {
        return listener.set_nonblocking(true).map(|()| listener);
    }

    let listener = tokio::net::TcpListener::bind(address).await?;
    SockRef::from(&listener).listen(BACKLOG)?;
    listener.into_std()
}
