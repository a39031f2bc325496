#![no_main]

//! Checks that nothing a client writes in `Forwarded` or `X-Forwarded-For` can override the client
//! address that trusted proxies append to the header.

use std::net::{IpAddr, Ipv4Addr};

use http::{HeaderMap, HeaderValue};
use voussoir::tower::{ClientSource, TrustedProxies};

libfuzzer_sys::fuzz_target!(|written: &[u8]| {
    let client = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 7));
    let source = ClientSource::new(TrustedProxies::Hops(2));
    for (source, header, appended) in [
        (source.clone(), "x-forwarded-for", ", 203.0.113.7, 10.0.0.2"),
        (
            source.header(http::header::FORWARDED),
            "forwarded",
            ", for=\"203.0.113.7:80\";by=\"a,\\\"b\", for=10.0.0.2",
        ),
    ] {
        let line = [written, appended.as_bytes()].concat();
        let Ok(line) = HeaderValue::try_from(line) else { return };
        let mut headers = HeaderMap::new();
        headers.insert(header, line);
        assert_eq!(source.address(None, &headers), Some(client));
    }
});
