//! Tests with busy but legitimate clients whose requests share one HTTP/2 connection. Requests that
//! are rate limited or canceled must not harm the others. nginx serves as the reference.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use futures_util::future::{join, join_all};
use http::StatusCode;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use super::ALONE;
use crate::fairness::{http2, target};
use crate::gunicorn::{nginx, nginx_with_zones};
use crate::observe::Process;
use crate::support::{Upstream, free_address, read, text};
use crate::tls::certificate;

/// The rate limit of each tenant, in requests per second. It is also the burst.
const LIMIT: u32 = 20;

/// How many requests the tenant that stays within its rate limit sends, and the pause between them.
const MODEST_REQUESTS: u32 = 40;
const MODEST_PAUSE: Duration = Duration::from_millis(110);

/// The most requests that can be in flight on the shared connection, as if both tenants sent them
/// through one sidecar proxy. Further requests wait in line.
const IN_FLIGHT: usize = 4;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it judges time, so run it alone"]
async fn a_rate_limited_tenant_does_not_delay_others_on_the_same_connection() {
    if !testing::installed("nginx") {
        return;
    }
    let _alone = ALONE.lock().await;
    let directory = tempfile::tempdir().unwrap();
    let server = Upstream::named("a").await;

    let keys = ["greedy", "modest"].map(api_key).concat();
    let options = format!("{keys}[[route]]\nlimit.rate = '{LIMIT}/s burst {LIMIT}'");
    let gateway = Process::start(&[], directory.path(), &options, server.address);

    let peer = free_address(48);
    let zones = format!(
        "limit_req_zone $http_x_api_key zone=tenants:1m rate={LIMIT}r/s;
         limit_req_status 429; keepalive_requests 100000000;"
    );
    let location = format!(
        "limit_req zone=tenants burst={LIMIT} nodelay; proxy_pass http://{};",
        server.address
    );
    let _nginx = nginx_with_zones(directory.path(), peer, "http2", &zones, &location).await;

    let ours = modest_latency(gateway.address).await;
    let theirs = modest_latency(peer).await;
    println!(
        "the modest tenant waits {ours:.1?} through the gateway and {theirs:.1?} through nginx"
    );
    assert!(ours < theirs + Duration::from_millis(150));
}

fn api_key(name: &str) -> String {
    let sha256 = hex::encode(digest(&SHA256, name.as_bytes()));
    format!("[[auth.key]]\nname = '{name}'\nsha256 = '{sha256}'\n")
}

/// Returns the 75th percentile of the latency for a tenant that stays within its rate limit, while
/// another tenant on the same connection sends requests as fast as it can.
async fn modest_latency(proxy: SocketAddr) -> Duration {
    let connection = http2(proxy).await;
    let sidecar = Semaphore::new(IN_FLIGHT);
    let call = async |key: &'static str| {
        let mut request = target("/");
        request.headers_mut().insert("x-api-key", key.parse().unwrap());

        let start = Instant::now();
        let _permit = sidecar.acquire().await;
        let answer = read(connection.clone().send_request(request).await.unwrap()).await;
        (answer.status, start.elapsed())
    };

    let is_over = Cell::new(false);
    let greedy = join_all((0..IN_FLIGHT).map(async |_| {
        let mut rejections = 0;
        while !is_over.get() {
            rejections += u32::from(call("greedy").await.0 == StatusCode::TOO_MANY_REQUESTS);
        }
        rejections
    }));
    let modest = async {
        let calls = (0..MODEST_REQUESTS).map(async |number| {
            sleep(MODEST_PAUSE * number).await;
            call("modest").await
        });
        let results = join_all(calls).await;
        is_over.set(true);
        results
    };
    let (rejections, mut modest) =
        timeout(Duration::from_secs(60), join(greedy, modest)).await.unwrap();

    assert!(rejections.iter().all(|count| *count > 0), "the limit has no effect");
    assert!(modest.iter().all(|(status, _)| *status == StatusCode::OK), "{modest:?}");

    modest.sort_by_key(|(_, latency)| *latency);
    modest[modest.len() * 3 / 4].1
}

/// If the proxy closed the connection because of the canceled requests, Chromium would silently
/// send the `POST` again, and the order would be placed twice.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "its floods would disturb the other tests, so run it alone"]
async fn a_post_runs_only_once_when_a_browser_cancels_requests_on_a_stalled_connection() {
    if !testing::installed("nginx") || !testing::has_clients() {
        return;
    }
    let _alone = ALONE.lock().await;
    let directory = tempfile::tempdir().unwrap();
    certificate(directory.path(), "localhost");

    let shop = Shop::start().await;
    let peer = free_address(48);
    let tls = "ssl http2; ssl_certificate localhost.pem; ssl_certificate_key localhost.key";
    let _nginx = nginx(directory.path(), peer, tls, shop.server.address).await;
    assert_eq!(shop.orders_through(peer), 1, "the control fails");

    let shop = Shop::start().await;
    let listen = free_address(49);
    let options = format!(
        "[tls]\nlisten = '{listen}'\n\
         certificate = [{{ chain = 'localhost.pem', key = 'localhost.key' }}]"
    );
    let _gateway = Process::start(&[], directory.path(), &options, shop.server.address);
    assert_eq!(shop.orders_through(listen), 1);
}

/// A server that counts `/order` requests, and answers them only after the test's web page has
/// requested `/finish-order`.
struct Shop {
    server: Upstream,
    orders: watch::Sender<usize>,
}

impl Shop {
    async fn start() -> Self {
        let orders = watch::Sender::new(0);
        let may_finish = watch::Sender::new(false);

        let counted = orders.clone();
        let server = Upstream::start(move |request| {
            let orders = counted.clone();
            let may_finish = may_finish.clone();
            async move {
                match request.uri().path() {
                    "/order" => {
                        orders.send_modify(|count| *count += 1);
                        may_finish.subscribe().wait_for(|it| *it).await.unwrap();
                    }
                    "/until-ordered" => {
                        orders.subscribe().wait_for(|count| *count > 0).await.unwrap();
                    }
                    "/finish-order" => may_finish.send_modify(|it| *it = true),
                    _ => {}
                }
                text("ok")
            }
        });
        Self { server: server.await, orders }
    }

    /// Lets Chromium place one order through `proxy`, and returns how many orders the server has
    /// received.
    fn orders_through(&self, proxy: SocketAddr) -> usize {
        testing::client(
            "gateway-cancel.mjs",
            &[&proxy.ip().to_string(), &proxy.port().to_string()],
        );
        *self.orders.borrow()
    }
}
