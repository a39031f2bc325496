//! The simplest proxy with Pingora, which the scoreboard compares with the gateway. By default, Pingora has
//! one worker and keeps up to 128 connections to upstreams.

use std::net::SocketAddr;

use pingora_core::server::Server;
use pingora_core::upstreams::peer::HttpPeer;
use pingora_proxy::{ProxyHttp, Session, http_proxy_service};

/// The allocator of the gateway.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

struct Proxy {
    upstream: SocketAddr,
}

#[async_trait::async_trait]
impl ProxyHttp for Proxy {
    type CTX = ();

    fn new_ctx(&self) {}

    async fn upstream_peer(
        &self,
        _: &mut Session,
        _: &mut (),
    ) -> pingora_core::Result<Box<HttpPeer>> {
        Ok(Box::new(HttpPeer::new(self.upstream, false, String::new())))
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [listen, upstream] = &arguments[..] else {
        return Err("expected the address to listen on and that of the upstream".into());
    };
    let mut server = Server::new(None)?;
    server.bootstrap();
    let mut proxy =
        http_proxy_service(&server.configuration, Proxy { upstream: upstream.parse()? });
    proxy.add_tcp(listen);
    server.add_service(proxy);
    server.run_forever()
}
