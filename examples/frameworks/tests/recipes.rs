//! Runs the rate limiting middleware for each web framework in a real server, and sends the same
//! requests to all of the servers.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};
use voussoir::ratelimit::{Limit, ManualClock, Plan, RateLimiter};
use voussoir::tower::{ClientSource, RateLimitLayer, TrustedProxies};
use voussoir_frameworks::{with_poem, with_rocket, with_salvo};

const PROXY: &str = "127.0.0.1";
/// The address of a client that connects without the proxy. Linux routes all of 127.0.0.0/8 to the
/// loopback interface.
const STRANGER: &str = "127.0.0.2";

#[tokio::test]
async fn the_actix_web_recipe_limits_requests() {
    use actix_web::{App, HttpServer, web};

    static HANDLED: AtomicU32 = AtomicU32::new(0);
    let limits = limits();
    let server = HttpServer::new(move || {
        App::new().wrap(limits.clone()).route("/{page}", web::get().to(async || handle(&HANDLED)))
    });
    let server = server.workers(2).disable_signals().bind("127.0.0.1:0").unwrap();
    let address = server.addrs()[0];
    tokio::spawn(server.run());

    limits_requests(address, &HANDLED).await;
}

#[tokio::test]
async fn the_poem_recipe_limits_requests() {
    use poem::{Route, Server, endpoint::make_sync, listener::TcpAcceptor};

    static HANDLED: AtomicU32 = AtomicU32::new(0);
    let routes = Route::new().at("/:page", make_sync(|_| handle(&HANDLED)));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = Server::new_with_acceptor(TcpAcceptor::from_tokio(listener).unwrap());
    tokio::spawn(server.run(with_poem::rate_limit(routes, limits())));

    limits_requests(address, &HANDLED).await;
}

#[tokio::test]
async fn the_salvo_recipe_limits_requests() {
    use salvo::{Router, Server, Service, conn::tcp::TcpAcceptor, handler};

    static HANDLED: AtomicU32 = AtomicU32::new(0);
    #[handler]
    async fn page() -> &'static str {
        handle(&HANDLED)
    }

    let router = Router::with_path("{page}").get(page);
    let service = Service::new(router).hoop(with_salvo::RateLimit(limits()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(Server::new(TcpAcceptor::try_from(listener).unwrap()).serve(service));

    limits_requests(address, &HANDLED).await;
}

#[tokio::test]
async fn the_rocket_recipe_limits_requests() {
    use rocket::{Config, config::LogLevel, fairing::AdHoc};

    static HANDLED: AtomicU32 = AtomicU32::new(0);
    #[rocket::get("/<_>")]
    fn page(_limit: with_rocket::RateLimit) -> &'static str {
        handle(&HANDLED)
    }

    let (sender, address) = tokio::sync::oneshot::channel();
    let report_address = AdHoc::on_liftoff("address", |rocket| {
        sender.send(SocketAddr::new(rocket.config().address, rocket.config().port)).unwrap();
        Box::pin(async {})
    });
    let server = rocket::custom(Config { port: 0, log_level: LogLevel::Off, ..Config::default() })
        .manage(limits())
        .attach(with_rocket::headers())
        .attach(report_address)
        .mount("/", rocket::routes![page]);
    tokio::spawn(server.launch());

    limits_requests(address.await.unwrap(), &HANDLED).await;
}

/// Returns a rate limit layer whose clock stands still. All paths except `/spaced` use the `login`
/// plan.
fn limits() -> RateLimitLayer {
    let plan = |name: &str, limit: &str| Plan::new(name, limit.parse::<Limit>().unwrap());
    let limiter = RateLimiter::builder(plan("login", "2/min"))
        .plan(plan("/spaced", "leaky 5/s queue 1"))
        .clock(&ManualClock::new());

    let clients = ClientSource::new(TrustedProxies::networks([PROXY.parse().unwrap()]));
    RateLimitLayer::new(limiter.build().unwrap())
        .plan(|request| Some(request.uri.path()))
        .clients(clients)
}

fn handle(handled: &AtomicU32) -> &'static str {
    handled.fetch_add(1, Ordering::Relaxed);
    "hello"
}

async fn limits_requests(server: SocketAddr, handled: &AtomicU32) {
    // Each request forges a different client address in `X-Forwarded-For`, which must not give the
    // client a fresh limit. The proxy adds the real address, either on the same header line or on a
    // new one.
    for (peer, appended) in
        [(STRANGER, ""), (PROXY, ", 203.0.113.7"), (PROXY, "\r\nX-Forwarded-For: 203.0.113.8")]
    {
        for (forged, path, status, header) in [
            (1, "/login", 200, "ratelimit: \"login\";r=1;t=30"),
            (2, "/login?next=/", 200, "ratelimit: \"login\";r=0;t=60"),
            (3, "/login", 429, "ratelimit: \"login\";r=0;t=30"),
            (4, "/%6Cogin", 429, "retry-after: 30"),
        ] {
            let forged = format!("X-Real-IP: 6.6.6.{forged}\r\nX-Forwarded-For: 6.6.6.{forged}");
            let response = get(server, peer, path, &(forged + appended)).await;

            assert!(response.starts_with(&format!("http/1.1 {status} ")), "{response}");
            for line in [header, "ratelimit-policy: \"login\";q=2;w=60"] {
                assert!(response.lines().any(|it| it == line), "expected {line} in {response}");
            }
        }
    }
    assert_eq!(handled.load(Ordering::Relaxed), 6);

    // The leaky bucket for `/spaced` should delay the second request by 200 ms.
    let start = Instant::now();
    for _ in 0..2 {
        assert!(get(server, STRANGER, "/spaced", "Accept: */*").await.ends_with("hello"));
    }
    assert!(start.elapsed() >= Duration::from_millis(200));
}

/// Sends a request from the address `peer`, and returns the response in lower case.
async fn get(server: SocketAddr, peer: &str, path: &str, headers: &str) -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::new(peer.parse().unwrap(), 0)).unwrap();
    let mut stream = socket.connect(server).await.unwrap();

    let request =
        format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{headers}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response.to_lowercase()
}
