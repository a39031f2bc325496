//! Checks that the time to process a message grows at most linearly with its size, which an
//! attacker can choose.

mod measure;

use std::hint::black_box;

use http::{HeaderName, StatusCode};
use voussoir_tower::{Classify, ClientSource, DefaultClassifier, TrustedProxies};

use self::measure::assert_linear;

#[test]
fn classifying_a_response_takes_time_linear_in_the_header_size() {
    assert_linear(|headers| {
        black_box(DefaultClassifier.response(StatusCode::TOO_MANY_REQUESTS, headers));
    });
}

#[test]
fn finding_the_client_address_takes_time_linear_in_the_header_size() {
    for name in ["forwarded", "x-forwarded-for"] {
        let trusted = TrustedProxies::networks(["10.0.0.0/8".parse().unwrap()]);
        let source = ClientSource::new(trusted).header(HeaderName::from_static(name));
        assert_linear(|headers| {
            black_box(source.address(Some([10, 0, 0, 1].into()), headers));
        });
    }
}
