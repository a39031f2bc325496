use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Mutex, mpsc};

use crate::observe::{assert_fields, why};
use crate::support::{
    Body, Upstream, console, full, gateway, get, read, request, send, send_raw, text, until,
    upstream,
};

/// Returns a body whose data comes from a channel.
fn streamed() -> (mpsc::Sender<&'static str>, Body) {
    let (sender, receiver) = mpsc::channel::<&'static str>(1);
    let frames = futures_util::stream::unfold(receiver, async |mut receiver| {
        let part = receiver.recv().await?;
        Some((Ok(Frame::data(Bytes::from_static(part.as_bytes()))), receiver))
    });
    (sender, StreamBody::new(frames).boxed())
}

/// Starts an upstream that keeps the headers of the last request.
async fn recorder() -> (Upstream, Arc<Mutex<HeaderMap>>) {
    let seen = Arc::new(Mutex::new(HeaderMap::new()));
    let record = Arc::clone(&seen);
    let upstream = Upstream::start(move |request: Request<_>| {
        let record = Arc::clone(&record);
        async move {
            *record.lock().await = request.headers().clone();
            let mut response = text("seen");
            for (name, value) in [
                ("connection", "x-private, close"),
                ("x-private", "1"),
                ("keep-alive", "timeout=5"),
                ("proxy-authenticate", "Basic"),
                ("x-kept", "yes"),
                ("x-request-id", "another"),
            ] {
                response.headers_mut().append(name, value.parse().unwrap());
            }
            response
        }
    })
    .await;
    (upstream, seen)
}

#[tokio::test]
async fn bodies_stream_in_both_directions() {
    let echo =
        Upstream::start(|request| async { Response::new(request.into_body().boxed()) }).await;
    let gateway =
        gateway("[[route]]\nname = \"echo\"\nbuffer_requests = false\n", &[echo.address]).await;
    let (sender, body) = streamed();

    sender.send("one").await.unwrap();
    let response = send(&gateway, request("/echo").method("POST").body(body).unwrap()).await;
    assert_eq!(response.status(), StatusCode::OK);
    let mut answer = response.into_body();
    for part in ["one", "two", "three"] {
        if part != "one" {
            sender.send(part).await.unwrap();
        }
        let frame = tokio::time::timeout(Duration::from_secs(5), answer.frame()).await;
        let data = frame.expect("no part waits for the next one").unwrap().unwrap().into_data();
        assert_eq!(data.unwrap(), part);
    }

    drop(sender);
    assert!(answer.frame().await.is_none());
}

#[tokio::test]
async fn hop_by_hop_headers_are_removed() {
    let (upstream, seen) = recorder().await;
    let gateway = gateway("", &[upstream.address]).await;

    let request = request("/")
        .header("connection", "X-Private, keep-alive")
        .header("x-private", "1")
        .header("keep-alive", "timeout=9")
        .header("proxy-connection", "keep-alive")
        .header("proxy-authorization", "Basic eA==")
        .header("te", "trailers")
        .header("x-kept", "1")
        .body(full(""))
        .unwrap();
    let answer = read(send(&gateway, request).await).await;

    let seen = seen.lock().await;
    for name in ["x-private", "keep-alive", "proxy-connection", "proxy-authorization", "connection"]
    {
        assert!(!seen.contains_key(name), "{name} reached the upstream: {seen:?}");
    }
    assert_eq!(seen["te"], "trailers");
    assert_eq!(seen["x-kept"], "1");
    assert_eq!(seen["via"], "1.1 voussoir");

    for name in ["x-private", "keep-alive", "proxy-authenticate"] {
        assert_eq!(answer.header(name), None, "{name} reached the client");
    }
    assert_eq!(answer.header("x-kept"), Some("yes"));
}

#[tokio::test]
async fn the_upstream_and_the_client_see_the_same_request_id() {
    let (upstream, seen) = recorder().await;
    let gateway = gateway("", &[upstream.address]).await;

    let id_for = async |id: Option<&str>| {
        // List the request id and the trace in `Connection`, as if they were hop-by-hop headers.
        // They must still reach the upstream.
        let mut request = request("/")
            .header("connection", "X-Request-Id, traceparent")
            .header("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
        if let Some(id) = id {
            request = request.header("x-request-id", id);
        }
        let answer = read(send(&gateway, request.body(full("")).unwrap()).await).await;
        assert!(seen.lock().await.contains_key("traceparent"));
        let id = seen.lock().await["x-request-id"].to_str().unwrap().to_owned();
        assert_eq!(answer.header("x-request-id"), Some(id.as_str()));
        id
    };

    assert_eq!(id_for(Some("order-17.a")).await, "order-17.a");
    let first = id_for(None).await;
    let second = id_for(None).await;
    // A generated id has two Base62 numbers of 11 characters each, joined by a hyphen.
    assert_eq!(first.len(), 23, "{first}");
    assert!(first < second, "ids sort by time");

    assert_eq!(id_for(Some("has spaces; and more")).await.len(), 23);
    assert_eq!(id_for(Some(&"x".repeat(200))).await.len(), 23);
}

#[tokio::test]
async fn forwarding_headers_are_kept_only_from_trusted_proxies() {
    let (upstream, seen) = recorder().await;
    for (options, expected) in [
        (
            "",
            [
                ("x-forwarded-for", Some("127.0.0.1")),
                ("x-forwarded-proto", Some("http")),
                ("x-forwarded-host", None),
                ("x-real-ip", None),
                ("forwarded", None),
            ],
        ),
        (
            "[client]\ntrusted_proxies = [\"127.0.0.1/32\"]\n",
            [
                ("x-forwarded-for", Some("203.0.113.9, 127.0.0.1")),
                ("x-forwarded-proto", Some("https")),
                ("x-forwarded-host", Some("shop.example")),
                ("x-real-ip", Some("203.0.113.9")),
                ("forwarded", Some("for=203.0.113.9, for=127.0.0.1;proto=http")),
            ],
        ),
    ] {
        let gateway = gateway(options, &[upstream.address]).await;
        let request = request("/")
            .header("x-forwarded-for", "203.0.113.9")
            .header("x-forwarded-proto", "https")
            .header("x-forwarded-host", "shop.example")
            .header("x-real-ip", "203.0.113.9")
            .header("forwarded", "for=203.0.113.9")
            .body(full(""))
            .unwrap();
        read(send(&gateway, request).await).await;

        let seen = seen.lock().await;
        for (name, value) in expected {
            assert_eq!(seen.get(name).map(|seen| seen.to_str().unwrap()), value, "{name}");
        }
    }
}

#[tokio::test]
async fn the_host_comes_from_the_request_target_or_a_single_valid_host_header() {
    let (upstream, seen) = recorder().await;
    let gateway = gateway("", &[upstream.address]).await;

    for (target, hosts) in [
        ("/", ""),
        ("/", "Host: a\r\nHost: b\r\n"),
        ("/", "Host: a/b\r\n"),
        ("/", "Host: me@a\r\n"),
        ("a:80", "Host: a\r\n"),
    ] {
        let invalid = format!("GET {target} HTTP/1.1\r\n{hosts}Connection: close\r\n\r\n");
        let answer = send_raw(&gateway, &invalid).await;
        assert!(answer.starts_with("HTTP/1.1 400 "), "{invalid}{answer}");
    }

    let absolute = "GET http://real.test/x HTTP/1.1\r\nHost: other\r\nConnection: close\r\n\r\n";
    assert!(send_raw(&gateway, absolute).await.starts_with("HTTP/1.1 200 "));
    assert_eq!(seen.lock().await["host"], "real.test");

    let old = send_raw(&gateway, "GET / HTTP/1.0\r\n\r\n").await;
    assert!(old.starts_with("HTTP/1.0 200 ") && old.ends_with("seen"), "{old}");
    assert_eq!(seen.lock().await["via"], "1.0 voussoir");
}

#[tokio::test]
async fn chunked_encoding_overrides_the_content_length_of_a_response() {
    let chunked = "HTTP/1.1 200 OK\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n\
                   5\r\nhello\r\n0\r\n\r\n";
    let server = Upstream::raw(chunked).await;
    let answer = get(&gateway("", &[server.address]).await, "/").await;
    assert_eq!(answer.body, "hello");
    assert_eq!(answer.header("content-length"), None);
}

#[tokio::test]
async fn an_http_1_0_response_is_forwarded_as_http_1_1() {
    let server = Upstream::raw("HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok").await;
    let gateway = gateway("", &[server.address]).await;
    let response = send(&gateway, request("/").body(full("")).unwrap()).await;
    assert_eq!(response.version(), http::Version::HTTP_11);
}

/// Starts an upstream that agrees to any protocol upgrade, and then echoes five bytes in upper
/// case.
async fn switching() -> Upstream {
    Upstream::start(|mut request: Request<Incoming>| async move {
        let Some(protocol) = request.headers().get("upgrade").cloned() else {
            return text("not upgraded");
        };
        tokio::spawn(async move {
            let upgraded = hyper::upgrade::on(&mut request).await.unwrap();
            let mut stream = TokioIo::new(upgraded);
            let mut received = [0; 5];
            stream.read_exact(&mut received).await.unwrap();
            stream.write_all(&received.to_ascii_uppercase()).await.unwrap();
        });

        let mut response = text("");
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        response.headers_mut().insert("connection", "upgrade".parse().unwrap());
        response.headers_mut().insert("upgrade", protocol);
        response
    })
    .await
}

#[tokio::test]
async fn websockets_carry_bytes_in_both_directions() {
    let server = switching().await;
    let gateway = gateway("", &[server.address]).await;

    let request = request("/")
        .header("connection", "Upgrade")
        .header("upgrade", "WebSocket")
        .header("x-request-id", "socket")
        .body(full(""))
        .unwrap();
    let mut response = send(&gateway, request).await;
    assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
    assert_eq!(response.headers()["upgrade"], "websocket");

    let mut stream = TokioIo::new(hyper::upgrade::on(&mut response).await.unwrap());
    assert_eq!(upstream(&gateway, "a").await["in_flight"], 1);
    let metrics = console(&gateway, "/metrics").await.body;
    assert!(metrics.contains("gateway_upstream_in_flight{upstream=\"a\"} 1\n"), "{metrics}");

    stream.write_all(b"hello").await.unwrap();
    let mut received = String::new();
    stream.read_to_string(&mut received).await.unwrap();
    assert_eq!(received, "HELLO");

    // The server has closed its side, which ends the request although `stream` is still open.
    until(&gateway, "a", "in_flight", 0).await;
    let expected =
        serde_json::json!({ "status": 101, "upstream": "a", "bytes": 5, "end": "complete" });
    assert_fields(&why(&gateway, "socket").await, &expected);
}

/// Only WebSocket upgrades are passed on. If the gateway allowed an upgrade to `h2c`, a client
/// could bypass the rate limit by sending any number of requests over the upgraded connection.
#[tokio::test]
async fn upgrades_other_than_websocket_are_treated_as_ordinary_requests() {
    let server = switching().await;
    let gateway = gateway("", &[server.address]).await;
    for protocol in ["h2c", "h2c, websocket", "TLS/1.0"] {
        let request = request("/")
            .header("connection", "Upgrade, HTTP2-Settings")
            .header("upgrade", protocol)
            .header("http2-settings", "AAMAAABkAAQAAP__")
            .body(full(""))
            .unwrap();
        let answer = read(send(&gateway, request).await).await;
        assert_eq!((answer.status, answer.body.as_str()), (StatusCode::OK, "not upgraded"));
    }
}
