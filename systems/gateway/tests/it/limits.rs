use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{Upstream, full, gateway, get, read, request, send, send_from, text};

#[tokio::test]
async fn a_client_can_use_its_burst_and_is_then_limited_to_the_refill_rate() {
    let server = Upstream::named("a").await;
    let gateway = gateway("[limit]\nrate = \"20/s burst 50\"\n", &[server.address]).await;

    let started = Instant::now();
    let mut allowed = 0;
    let mut denied = Vec::new();
    for _ in 0..200 {
        let answer = get(&gateway, "/").await;
        if answer.status == StatusCode::TOO_MANY_REQUESTS {
            denied.push(answer);
        } else {
            allowed += 1;
        }
    }
    // At 20 per second, the bucket gains one token every 50 ms.
    let refilled = started.elapsed().as_millis() / 50;
    assert!((50..=50 + refilled).contains(&allowed), "{allowed} were allowed");
    assert_eq!(u128::from(server.requests()), allowed, "denied requests reach no upstream");

    let last = denied.last().unwrap();
    assert_eq!(last.header("content-type"), Some("application/problem+json"));
    assert_eq!(last.header("ratelimit-policy"), Some("\"default\";q=50;w=3"));
    assert!(last.header("ratelimit").unwrap().starts_with("\"default\";r=0;t="), "{last:?}");

    let wait = last.header("retry-after").unwrap().parse().unwrap();
    tokio::time::sleep(Duration::from_secs(wait)).await;
    assert_eq!(get(&gateway, "/").await.status, StatusCode::OK);
}

#[tokio::test]
async fn disabling_the_global_rate_limit_leaves_only_per_route_limits() {
    let upstream = Upstream::named("a").await;
    let options = "[limit]\nenabled = false\nrate = \"1/h\"\n\
                   [[route]]\nname = \"limited\"\npath = \"/limited\"\nlimit = { rate = \"1/h\" }\n\
                   [[route]]\nname = \"all\"\n";
    let gateway = gateway(options, &[upstream.address]).await;

    for _ in 0..5 {
        let answer = get(&gateway, "/").await;
        assert_eq!((answer.status, answer.header("ratelimit")), (StatusCode::OK, None));
    }
    assert_eq!(get(&gateway, "/limited").await.status, StatusCode::OK);
    assert_eq!(get(&gateway, "/limited").await.status, StatusCode::TOO_MANY_REQUESTS);
}

#[tokio::test]
async fn a_rate_limited_upload_receives_its_429_instead_of_a_reset() {
    let server = Upstream::named("a").await;
    let gateway = gateway("[limit]\nrate = \"1/h\"\n", &[server.address]).await;
    get(&gateway, "/").await;

    // Send the whole body before reading the response. It is larger than both sockets' buffers, so
    // the write only completes if the gateway reads the body.
    let body = vec![b'x'; 20 << 20];
    let mut client = TcpStream::connect(gateway.address()).await.unwrap();
    let head = format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", body.len());
    client.write_all(head.as_bytes()).await.unwrap();
    client.write_all(&body).await.expect("the gateway reads the body");
    let mut answer = [0; 12];
    client.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 429");
}

#[tokio::test]
async fn the_gateway_stops_reading_an_endless_rate_limited_upload() {
    let server = Upstream::named("a").await;
    let gateway = gateway("[limit]\nrate = \"1/h\"\n", &[server.address]).await;
    get(&gateway, "/").await;

    let mut client = TcpStream::connect(gateway.address()).await.unwrap();
    let head = format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", 1_u64 << 40);
    client.write_all(head.as_bytes()).await.unwrap();

    let mut sent = 0;
    let megabyte = vec![b'x'; 1 << 20];
    while client.write_all(&megabyte).await.is_ok() {
        sent += 1;
        assert!(sent < 200, "the gateway reads {sent} MB");
    }
}

#[tokio::test]
async fn a_rate_limited_upload_gets_429_instead_of_100_continue() {
    let server = Upstream::named("a").await;
    let gateway = gateway("[limit]\nrate = \"1/h\"\n", &[server.address]).await;
    get(&gateway, "/").await;

    let head = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n";
    let mut client = TcpStream::connect(gateway.address()).await.unwrap();
    client.write_all(head.as_bytes()).await.unwrap();
    let mut answer = [0; 12];
    client.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 429", "not 100 Continue");
}

#[tokio::test]
async fn each_client_address_has_its_own_rate_limit() {
    let server = Upstream::named("a").await;
    for (options, requests) in [
        // Without trusted proxies, the limit applies to the connection's address, and
        // `X-Forwarded-For` is ignored.
        (
            "",
            [
                ([127, 0, 0, 2], "1.1.1.1", 200),
                ([127, 0, 0, 2], "2.2.2.2", 429),
                ([127, 0, 0, 3], "1.1.1.1", 200),
            ],
        ),
        // Behind a trusted proxy, the limit applies to the address in `X-Forwarded-For`.
        (
            "[client]\ntrusted_proxies = [\"127.0.0.2/32\"]\n",
            [
                ([127, 0, 0, 2], "1.1.1.1", 200),
                ([127, 0, 0, 2], "2.2.2.2", 200),
                ([127, 0, 0, 2], "1.1.1.1", 429),
            ],
        ),
    ] {
        let options = format!("{options}[limit]\nrate = \"1/h\"\n");
        let gateway = gateway(&options, &[server.address]).await;
        for (client, forwarded_for, status) in requests {
            let request =
                request("/").header("x-forwarded-for", forwarded_for).body(full("")).unwrap();
            let answer = read(send_from(client, gateway.address(), request).await).await;
            assert_eq!(answer.status, status, "{options} {client:?} {forwarded_for}");
        }
    }
}

#[tokio::test]
async fn oversized_request_bodies_get_413_and_oversized_headers_get_431() {
    let server = Upstream::start(|request: Request<Incoming>| async {
        let _ = request.into_body().collect().await;
        text("ok")
    })
    .await;
    let bounds = "[bounds]\nhead = 8192\nbody = 1000\n";
    let gateway = gateway(bounds, &[server.address]).await;

    for (size, status) in [(1000, 200), (1001, 413)] {
        let known = request("/").method("POST").body(full(vec![b'x'; size])).unwrap();
        assert_eq!(send(&gateway, known).await.status(), status, "{size} bytes");
        let frames = [Ok(http_body::Frame::data(Bytes::from(vec![b'x'; size])))];
        let unknown = StreamBody::new(futures_util::stream::iter(frames)).boxed();
        let chunked = request("/").method("POST").body(unknown).unwrap();
        assert_eq!(send(&gateway, chunked).await.status(), status, "{size} bytes in chunks");
    }

    let long = request("/").header("x-long", "x".repeat(20_000)).body(full("")).unwrap();
    assert_eq!(send(&gateway, long).await.status(), StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
}
