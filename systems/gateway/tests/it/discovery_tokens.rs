//! Checks that the console registers or deregisters a server only with its cluster's current token.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::discovery::{OPEN, TOKEN, call, ids, register};
use crate::reload::{Configured, config};
use crate::support::{console_request, send_to_console, upstream};

#[tokio::test]
async fn registering_and_deregistering_need_the_clusters_own_token() {
    let others = "[cluster.other]\ntoken = 'the-token-of-the-other'\n[cluster.closed]\n\
        [[upstream]]\nid = 'closed.a'\nurl = 'http://127.0.0.1:1'\ncluster = 'closed'";
    let configured = Configured::start(&config(&format!("{OPEN}{others}"), &[])).await;
    let gateway = &configured.gateway;
    register(gateway, "a", 1).await;

    let other = "the-token-of-the-other";
    let of_console = gateway.console_token();
    for (path, token) in [
        ("default/a", ""),
        ("default/a", other),
        ("default/a", of_console),
        ("%64efault/a", other),
        ("other/../default/a", other),
        ("other/..%2Fdefault%2Fa", other),
        ("closed/a", ""),
        ("closed/a", TOKEN),
        ("closed/a", of_console),
        ("unknown/a", TOKEN),
    ] {
        for method in ["PUT", "DELETE"] {
            let line = format!("{method} {path}");
            let answer = call(gateway, &line, token, r#"{"port":2}"#.into()).await;
            assert!(answer.status.is_client_error(), "{line} with {token:?}: {answer:?}");
        }
    }

    // Registering the same id and address in another cluster must not replace the server in
    // `default`.
    assert_eq!(call(gateway, "PUT other/a", other, r#"{"port":1}"#.into()).await.status, 201);
    assert_eq!(ids(gateway).await, ["closed.a", "default.a", "other.a"]);
    assert_eq!(upstream(gateway, "default.a").await["address"], "127.0.0.1:1");

    let drain = console_request("POST", "/upstreams/default.a/drain");
    let drain = drain.header("authorization", format!("Bearer {TOKEN}"));
    assert_eq!(send_to_console(gateway, drain).await.status, 401);
}

#[tokio::test]
async fn a_registration_fails_if_its_token_is_revoked_before_its_body_arrives() {
    let configured = Configured::start(&config(OPEN, &[])).await;
    let mut stream = TcpStream::connect(configured.gateway.console_address()).await.unwrap();
    let head = format!(
        "PUT /services/default/a HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {TOKEN}\r\n\
         expect: 100-continue\r\nconnection: close\r\ncontent-length: 10\r\n\r\n"
    );

    stream.write_all(head.as_bytes()).await.unwrap();
    stream.read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()]).await.unwrap();

    configured.reload(&config(&OPEN.replace(TOKEN, "a-token-that-nobody-stole"), &[]));
    stream.write_all(br#"{"port":1}"#).await.unwrap();

    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 401"), "{answer}");
}
