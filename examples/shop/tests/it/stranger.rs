//! A visitor who has an account, and lies in its headers.

use std::iter;

use fastrand::Rng;
use futures_util::future::join_all;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, RequestBuilder};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::history::{CUSTOMERS, PUBLIC_PAGES, one_of};
use crate::site::Site;
use crate::visitor::{Visit, Visitor, address_of};

pub const STRANGER: &str = "mallory";

type Headers = &'static [(&'static str, &'static str)];

const GRPC: Headers = &[("content-type", "application/grpc+json"), ("grpc-timeout", "1m")];
const FALSE_HEADERS: [Headers; 10] = [
    GRPC,
    &[("grpc-timeout", "1n")],
    &[("if-none-match", "*")],
    &[("if-modified-since", "Fri, 01 Jan 2100 00:00:00 GMT")],
    &[("range", "bytes=0-3")],
    &[("accept-encoding", "identity;q=0")],
    &[("cache-control", "no-store")],
    &[("cookie", "id=AAAAAAAAAAAAAAAAAAAAAA")],
    &[("origin", "https://evil.example")],
    &[("x-forwarded-host", "evil.example")],
];

#[derive(Clone)]
pub enum Lie {
    /// Requests a page without a cookie.
    Page(Method, &'static str, Headers),
    /// Pays with a key that a customer may have used, too.
    Payment(u8, Headers),
    /// Exceeds the rate limit with false gRPC calls, in the name of this customer's address.
    Flood(&'static str),
}

impl Lie {
    pub fn generate(random: &mut Rng) -> Vec<Self> {
        let lie = || {
            let headers = one_of(random, FALSE_HEADERS);
            let method = one_of(random, [Method::GET, Method::GET, Method::HEAD, Method::POST]);
            match random.u8(..50) {
                0 => Self::Flood(one_of(random, CUSTOMERS)),
                1..15 => Self::Payment(random.u8(2..9), headers),
                15..25 => Self::Page(method, one_of(random, ["/login", "/account"]), headers),
                _ => Self::Page(method, one_of(random, PUBLIC_PAGES), headers),
            }
        };
        iter::repeat_with(lie).take(12).collect()
    }

    fn requests(&self, stranger: &Visitor) -> Vec<RequestBuilder> {
        match self {
            Self::Page(method, path, headers) => {
                vec![stranger.request_without_cookie(method.clone(), path).headers(parse(headers))]
            }
            Self::Payment(key, headers) => {
                vec![stranger.payment(&key.to_string(), "mallet").headers(parse(headers))]
            }
            Self::Flood(victim) => {
                let call = || {
                    let request = stranger.request_without_cookie(Method::POST, "/products");
                    let forged = address_of(victim).to_string();
                    request.headers(parse(GRPC)).header("x-forwarded-for", forged)
                };
                iter::repeat_with(call).take(120).collect()
            }
        }
    }
}

pub async fn play(site: &Site, lies: &[Lie]) -> Visitor {
    let mut stranger = Visitor::new(site, STRANGER, false);
    stranger.sign_in().await;

    for lie in lies {
        let visits = join_all(lie.requests(&stranger).into_iter().map(Visit::try_make)).await;
        // Ignore broken connections, because the shop owes a liar no response.
        for visit in visits.into_iter().flatten() {
            assert!(!visit.headers.contains_key("grpc-status"), "believed a lie: {visit:?}");
            stranger.visits.push(visit);
        }
    }
    stranger
}

/// Starts to sign in, waits until the shop asks for the form's content, and never sends it.
pub async fn stall_an_upload(site: &Site) -> TcpStream {
    let head = "POST /login HTTP/1.1\r\nhost: shop\r\nexpect: 100-continue\r\n\
                content-type: application/x-www-form-urlencoded\r\ncontent-length: 9\r\n\r\n";
    let mut socket = TcpStream::connect(site.address).await.unwrap();
    socket.write_all(head.as_bytes()).await.unwrap();

    let mut status = [0; 12];
    socket.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 100");
    socket
}

fn parse(headers: Headers) -> HeaderMap {
    let parse = |&(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
    headers.iter().map(parse).collect()
}
