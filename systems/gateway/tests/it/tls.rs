use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use gateway::{Config, Gateway};
use http_body_util::BodyExt;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::observe::until_metric;
use crate::slow_readers;
use crate::support::{ONLY_CALLS, Upstream, free_address, full, get, request, text, until};

/// Creates a certificate, and writes it with its key to files.
pub(crate) fn certificate(directory: &Path, name: &str) -> CertificateDer<'static> {
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let file = name.replace('*', "any");
    std::fs::write(directory.join(format!("{file}.pem")), cert.pem()).unwrap();
    std::fs::write(directory.join(format!("{file}.key")), signing_key.serialize_pem()).unwrap();
    cert.der().clone()
}

pub(crate) fn config(directory: &Path, names: &[&str], upstream: SocketAddr) -> String {
    let certificate = |name: &&str| {
        let file = directory.join(name.replace('*', "any"));
        let file = file.display();
        format!(
            "[[tls.certificate]]\nnames = [{name:?}]\n\
             chain = \"{file}.pem\"\nkey = \"{file}.key\"\n"
        )
    };
    let certificates: String = names.iter().map(certificate).collect();
    format!(
        "listen = \"127.0.0.1:0\"\n[console]\nlisten = \"127.0.0.1:0\"\n\
         [tls]\nlisten = \"127.0.0.1:0\"\n\
         {certificates}[[upstream]]\nid = \"a\"\nurl = \"http://{upstream}\"\n"
    )
}

/// Opens a TLS connection to the gateway under the name `host`, trusting only the certificate
/// `trusted`.
async fn connect(
    gateway: &Gateway,
    host: &'static str,
    trusted: &CertificateDer<'static>,
    protocol: &str,
) -> std::io::Result<TlsStream<TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.clone()).unwrap();

    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.into()];

    let stream = TcpStream::connect(gateway.tls_address().unwrap()).await.unwrap();
    let host = ServerName::try_from(host).unwrap();
    TlsConnector::from(Arc::new(config)).connect(host, stream).await
}

async fn secured() -> Upstream {
    Upstream::start(|request| async move {
        assert_eq!(request.headers()["x-forwarded-proto"], "https");
        assert_eq!(request.headers()["host"], "a.test");
        text("hello")
    })
    .await
}

#[tokio::test]
async fn each_host_gets_its_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let names = ["a.test", "*.b.test"];
    let [a, b] = names.map(|name| certificate(directory.path(), name));
    let server = secured().await;
    let config =
        Config::parse("test.toml", &config(directory.path(), &names, server.address)).unwrap();
    let gateway = Gateway::start(config).await.unwrap();

    assert!(connect(&gateway, "a.test", &a, "http/1.1").await.is_ok());
    assert!(connect(&gateway, "x.b.test", &b, "http/1.1").await.is_ok());
    assert!(connect(&gateway, "a.test", &b, "http/1.1").await.is_err());
}

#[tokio::test]
async fn tls_clients_can_use_http1_and_http2() {
    let directory = tempfile::tempdir().unwrap();
    let trusted = certificate(directory.path(), "a.test");
    let server = secured().await;
    let config =
        Config::parse("test.toml", &config(directory.path(), &["a.test"], server.address)).unwrap();
    let gateway = Gateway::start(config).await.unwrap();

    let stream = connect(&gateway, "a.test", &trusted, "http/1.1").await.unwrap();
    let (mut client, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let mut old = request("/").body(full("")).unwrap();
    old.headers_mut().insert("host", "a.test".parse().unwrap());
    assert_eq!(client.send_request(old).await.unwrap().status(), 200);

    let stream = connect(&gateway, "a.test", &trusted, "h2").await.unwrap();
    let executor = TokioExecutor::new();
    let (client, connection) = http2::handshake(executor, TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let requests =
        (0..20).map(|_| {
            let mut client = client.clone();
            let request = http::Request::get("https://a.test/x").body(full("")).unwrap();
            async move {
                client.send_request(request).await.unwrap().collect().await.unwrap().to_bytes()
            }
        });
    for body in futures_util::future::join_all(requests).await {
        assert_eq!(body, "hello");
    }
    assert!(gateway.stop().await, "an idle HTTP/2 connection does not delay the end");
}

/// The client stops reading one response, but keeps its HTTP/2 connection working, so a timeout on
/// the socket would not notice the stalled response.
#[tokio::test]
async fn an_http2_response_that_is_not_read_is_canceled_after_the_send_timeout() {
    let directory = tempfile::tempdir().unwrap();
    let trusted = certificate(directory.path(), "a.test");
    let server = slow_readers::large().await;
    let config = config(directory.path(), &["a.test"], server.address);
    let config = format!("{config}{ONLY_CALLS}[timeouts]\nsend = \"1s\"\n");
    let gateway = Gateway::start(Config::parse("test.toml", &config).unwrap()).await.unwrap();

    let stream = connect(&gateway, "a.test", &trusted, "h2").await.unwrap();
    let executor = TokioExecutor::new();
    let (mut client, connection) = http2::handshake(executor, TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);

    let mut get = async |path| {
        let request = http::Request::get(format!("https://a.test{path}")).body(full("")).unwrap();
        client.send_request(request).await.unwrap().into_body()
    };

    let unread = get("/").await;
    until_metric(&gateway, "gateway_temporary_files_total 1").await;
    until(&gateway, "a", "in_flight", 0).await;
    until_metric(&gateway, "gateway_client_disk_bytes 0").await;
    assert!(unread.collect().await.is_err(), "the client notices that the response is incomplete");
    assert_eq!(get("/late").await.collect().await.unwrap().to_bytes(), "late");
}

#[tokio::test]
async fn a_configuration_reload_replaces_tls_certificates() {
    let directory = tempfile::tempdir().unwrap();
    let old = certificate(directory.path(), "a.test");
    let server = secured().await;
    let file = directory.path().join("gateway.toml");
    std::fs::write(&file, config(directory.path(), &["a.test"], server.address)).unwrap();
    let gateway = Gateway::start(Config::load(&file).unwrap()).await.unwrap();

    assert!(connect(&gateway, "a.test", &old, "h2").await.is_ok());

    let new = certificate(directory.path(), "a.test");
    gateway.reload().unwrap();
    assert!(connect(&gateway, "a.test", &new, "h2").await.is_ok());
    assert!(connect(&gateway, "a.test", &old, "h2").await.is_err());
    // rcgen's certificates expire in the year 4096 by default, which is this Unix time.
    until_metric(&gateway, "gateway_certificate_expiry_time_seconds 67090118400.0").await;
    until_metric(&gateway, "gateway_problems_total{type=\"tls-failed\"} 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn curl_can_use_http_1_0_and_1_1_and_with_tls_also_http_2() {
    if !testing::installed("curl") {
        return;
    }

    let directory = tempfile::tempdir().unwrap();
    certificate(directory.path(), "a.test");
    let server = Upstream::named("hello").await;
    let config =
        Config::parse("test.toml", &config(directory.path(), &["a.test"], server.address)).unwrap();
    let gateway = Gateway::start(config).await.unwrap();

    for (scheme, option, version) in [
        ("http", "--http1.0", "1"),
        ("http", "--http1.1", "1.1"),
        // Without TLS, curl offers an `h2c` upgrade. The gateway ignores it, so the response uses
        // HTTP/1.1.
        ("http", "--http2", "1.1"),
        ("https", "--http1.0", "1"),
        ("https", "--http1.1", "1.1"),
        ("https", "--http2", "2"),
    ] {
        let tls = scheme == "https";
        let address = if tls { gateway.tls_address().unwrap() } else { gateway.address() };
        let output = Command::new("curl")
            .args(["--silent", "--write-out", " %{http_version}", option, "--cacert"])
            .arg(directory.path().join("a.test.pem"))
            .args(["--connect-to", &format!("a.test::{address}"), &format!("{scheme}://a.test/")])
            .output()
            .unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        assert_eq!(output, format!("hello {version}"), "{scheme} {option}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn websockets_to_an_express_js_upstream_work_with_and_without_tls() {
    let directory = tempfile::tempdir().unwrap();
    certificate(directory.path(), "a.test");
    // Only reserve an address here. `websocket.mjs` starts the upstream on it.
    let server = free_address(5);
    let config = format!("{}{ONLY_CALLS}", config(directory.path(), &["a.test"], server));
    let gateway = Gateway::start(Config::parse("test.toml", &config).unwrap()).await.unwrap();

    let certificate = directory.path().join("a.test.pem");
    testing::client(
        "websocket.mjs",
        &[
            &server.to_string(),
            certificate.to_str().unwrap(),
            &format!("ws://{}", gateway.address()),
            &format!("wss://{}", gateway.tls_address().unwrap()),
        ],
    );
}

#[tokio::test]
async fn upstreams_can_use_tls_with_http1_and_http2() {
    let directory = tempfile::tempdir().unwrap();
    certificate(directory.path(), "localhost");
    certificate(directory.path(), "stranger");

    let server = Upstream::start(|_| async { text("hello") }).await;
    let behind = config(directory.path(), &["localhost"], server.address);
    let behind = Gateway::start(Config::parse("test.toml", &behind).unwrap()).await.unwrap();
    let port = behind.tls_address().unwrap().port();

    for (issuer, http2, status) in
        [("localhost", false, 200), ("localhost", true, 200), ("stranger", false, 502)]
    {
        let issuers = directory.path().join(issuer).with_extension("pem");
        let front = format!(
            "listen = \"127.0.0.1:0\"\n[console]\nlisten = \"127.0.0.1:0\"\n\
             [[upstream]]\nid = \"a\"\n\
             url = \"https://localhost:{port}\"\nissuers = {issuers:?}\nhttp2 = {http2}\n"
        );
        let front = Gateway::start(Config::parse("test.toml", &front).unwrap()).await.unwrap();
        let response = get(&front, "/").await;
        assert_eq!(response.status, status, "{issuer}, {http2}");
    }
}
