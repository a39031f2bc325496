//! Finding the address of a client behind proxies. A client must not be able to use another
//! client's rate limit key, or to get many keys for itself.

use std::net::IpAddr;

use proptest::prelude::*;
use voussoir_tower::{ClientSource, Network, TrustedProxies};

/// A `ClientSource`, and the name of the header that it reads.
struct Source(ClientSource, &'static str);

impl Source {
    fn new(header: &'static str, trusted: TrustedProxies) -> Self {
        let source = ClientSource::new(trusted);
        Self(source.header(header.parse().unwrap()), header)
    }

    fn address(
        &self,
        peer: Option<IpAddr>,
        lines: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Option<IpAddr> {
        let mut headers = http::HeaderMap::new();
        for line in lines {
            let line: Vec<_> =
                line.as_ref().iter().copied().filter(|it| !it.is_ascii_control()).collect();
            headers.append(self.1, line.try_into().unwrap());
        }
        self.0.address(peer, &headers)
    }
}

fn key(address: IpAddr) -> Network {
    ClientSource::default().network(address)
}

fn ip(text: &str) -> IpAddr {
    text.parse().expect(text)
}

/// Returns a source that trusts proxies in `10.0.0.0/8` and `fd00::/8`.
fn source(field: &'static str) -> Source {
    let networks = ["10.0.0.0/8", "fd00::/8"].map(|text| text.parse().expect(text));
    let trusted = TrustedProxies::networks(networks);
    Source::new(field, trusted)
}

fn counted_hops(field: &'static str, hops: u8) -> Source {
    let trusted = TrustedProxies::Hops(hops);
    Source::new(field, trusted)
}

fn client(source: &Source, peer: &str, lines: &[&str]) -> String {
    source.address(Some(ip(peer)), lines).expect("a peer").to_string()
}

/// The leftmost entry can be forged by the client. `tower_governor`'s `SmartIpKeyExtractor`, for
/// example, reads that entry.
#[test]
fn an_x_forwarded_for_entry_forged_by_the_client_is_ignored() {
    let plain = source("x-forwarded-for");
    assert_eq!(client(&plain, "10.0.0.1", &["6.6.6.6, 203.0.113.7"]), "203.0.113.7");
    assert_eq!(client(&plain, "10.0.0.1", &["6.6.6.6", "203.0.113.7"]), "203.0.113.7");
    assert_eq!(client(&plain, "10.0.0.1", &["6.6.6.6, 10.9.9.9, 203.0.113.7"]), "203.0.113.7");
    let named = source("forwarded");
    assert_eq!(client(&named, "10.0.0.1", &["for=6.6.6.6, for=203.0.113.7"]), "203.0.113.7");
}

#[test]
fn a_peer_that_is_not_trusted_is_the_client() {
    let plain = source("x-forwarded-for");
    assert_eq!(client(&plain, "203.0.113.9", &["6.6.6.6"]), "203.0.113.9");
    assert_eq!(
        client(&Source(ClientSource::default(), "x-forwarded-for"), "10.0.0.1", &["6.6.6.6"]),
        "10.0.0.1"
    );
}

#[test]
fn the_search_for_the_client_address_stops_at_the_first_untrusted_hop() {
    let plain = source("x-forwarded-for");
    let chain = "6.6.6.6, 203.0.113.7, 10.0.0.3,10.0.0.2";
    assert_eq!(client(&plain, "10.0.0.1", &[chain]), "203.0.113.7");
    assert_eq!(client(&plain, "10.0.0.1", &["10.0.0.3, 10.0.0.2"]), "10.0.0.3");
    assert_eq!(client(&plain, "10.0.0.1", &[]), "10.0.0.1");
    assert_eq!(client(&plain, "::ffff:10.0.0.1", &["::ffff:10.0.0.2, fd00::1"]), "10.0.0.2");
}

#[test]
fn trusted_hops_are_counted_from_the_peer() {
    let field = "x-forwarded-for";
    let chain = ["6.6.6.6, 203.0.113.7, 198.51.100.1"];
    assert_eq!(client(&counted_hops(field, 0), "192.0.2.1", &chain), "192.0.2.1");
    assert_eq!(client(&counted_hops(field, 1), "192.0.2.1", &chain), "198.51.100.1");
    assert_eq!(client(&counted_hops(field, 2), "192.0.2.1", &chain), "203.0.113.7");
    assert_eq!(client(&counted_hops(field, 9), "192.0.2.1", &chain), "6.6.6.6");
}

#[test]
fn a_load_balancer_that_appends_its_own_address_counts_as_two_proxies() {
    let networks = ["10.0.0.0/8", "192.0.2.1/32"].map(|text| text.parse().unwrap());
    for (trusted, expected) in [
        (TrustedProxies::Hops(1), "192.0.2.1"),
        (TrustedProxies::Hops(2), "203.0.113.7"),
        (TrustedProxies::networks(networks), "203.0.113.7"),
    ] {
        let source = Source::new("x-forwarded-for", trusted);
        assert_eq!(client(&source, "10.0.0.1", &["6.6.6.6,203.0.113.7,192.0.2.1"]), expected);
    }
}

#[test]
fn a_malformed_entry_makes_the_forwarding_proxy_count_as_the_client() {
    let plain = source("x-forwarded-for");
    for entry in
        ["", " ", "unknown", "nonsense", "1.2.3", "1.2.3.4:port", "[::1", "::1]", "1.2.3.4 5"]
    {
        let line = format!("6.6.6.6, {entry}, 10.0.0.2");
        assert_eq!(client(&plain, "10.0.0.1", &[&line]), "10.0.0.2", "{entry:?}");
    }
    let named = source("forwarded");
    for element in [
        "",
        "for",
        "for=",
        "for=unknown",
        "for=_hidden",
        "by=203.0.113.7",
        "for=203.0.113.7;for=6.6.6.6",
        "for=203.0.113.7 6.6.6.6",
        "for=203.0.113.7;proto",
        "for=203.0.113.7;=x",
        "for=\"203.0.113.7",
        "for=203.0.113.7\"",
        "for=\"203.0.113.7\"x",
        "for=\"203.0.113.7\\\"",
        "for =203.0.113.7",
    ] {
        let line = format!("for=6.6.6.6, {element}, for=10.0.0.2");
        assert_eq!(client(&named, "10.0.0.1", &[&line]), "10.0.0.2", "{element:?}");
    }
    assert_eq!(plain.address(Some(ip("10.0.0.1")), [b"\xff\xfe"]), Some(ip("10.0.0.1")));
}

#[test]
fn addresses_are_parsed_with_ports_brackets_quotes_and_escapes() {
    for node in
        ["203.0.113.7", "203.0.113.7:4711", "[2001:db8::7]", "[2001:db8::7]:4711", "2001:db8::7"]
    {
        let expected = if node.contains("db8") { "2001:db8::7" } else { "203.0.113.7" };
        let plain = source("x-forwarded-for");
        assert_eq!(client(&plain, "10.0.0.1", &[node]), expected);

        let named = source("forwarded");
        let escaped: String = node.chars().flat_map(|c| ['\\', c]).collect();
        for element in [
            format!("for={node}"),
            format!("For=\"{node}\""),
            format!("for=\"{escaped}\""),
            format!("proto=https;FOR=\"{node}\" ; by=\"_a,b;for=6.6.6.6\""),
        ] {
            assert_eq!(client(&named, "10.0.0.1", &[&element]), expected, "{element}");
        }
    }
    let named = source("forwarded");
    assert_eq!(client(&named, "10.0.0.1", &["for=\"[2001:db8::7]:_p\""]), "2001:db8::7");
}

#[test]
fn an_ipv6_address_needs_no_brackets_before_its_port() {
    let source = counted_hops("cloudfront-viewer-address", 1);
    for (address, port) in
        [("2001:db8:1:2:3:4:5:6", 443), ("2001:db8:1:2:3:4:5:6", 50123), ("2001:db8::7", 50123)]
    {
        assert_eq!(client(&source, "10.0.0.1", &[&format!("{address}:{port}")]), address);
    }
}

#[test]
fn an_obfuscated_hop_is_skipped_only_if_proxies_are_trusted_by_hop_count() {
    let line = ["for=203.0.113.7, for=_edge"];
    let field = "forwarded";
    assert_eq!(client(&source(field), "10.0.0.1", &line), "10.0.0.1");
    assert_eq!(client(&counted_hops(field, 2), "10.0.0.1", &line), "203.0.113.7");
    assert_eq!(client(&counted_hops(field, 1), "10.0.0.1", &line), "10.0.0.1");
}

#[test]
fn a_peer_without_an_address_is_trusted_only_if_proxies_are_trusted_by_hop_count() {
    assert_eq!(source("x-forwarded-for").address(None, ["203.0.113.7"]), None);
    let plain = counted_hops("x-forwarded-for", 1);
    assert_eq!(plain.address(None, ["6.6.6.6, 203.0.113.7"]), Some(ip("203.0.113.7")));
    assert_eq!(plain.address(None, ["nonsense"]), None);
    assert_eq!(
        Source(ClientSource::default(), "x-forwarded-for").address(None, ["203.0.113.7"]),
        None
    );
}

/// This guards against the bug in CVE-2026-30827 and express-rate-limit#667, where all IPv4 clients
/// shared one key.
#[test]
fn ipv4_clients_embedded_in_ipv6_addresses_get_separate_keys() {
    for (text, shown) in [
        ("::ffff:192.0.2.1", "192.0.2.1"),
        ("::ffff:192.0.2.2", "192.0.2.2"),
        ("64:ff9b::192.0.2.1", "192.0.2.1"),
        ("::ffff:0:192.0.2.1", "192.0.2.1"),
        ("::192.0.2.1", "192.0.2.1"),
        ("::1", "::/56"),
        // Two Teredo addresses of the same client, with different servers and ports.
        ("2001:0:cb00:7101:0:63bf:3fff:fdfe", "192.0.2.1"),
        ("2001:0:c633:6407:8000:1:3fff:fdfe", "192.0.2.1"),
        // A 6to4 address.
        ("2002:c000:201:ff00::1", "192.0.2.1"),
        // Addresses from a local NAT64 translator, with prefixes of 96 and 64 bits. For these, the
        // whole IPv6 address is the key.
        ("64:ff9b:1::192.0.2.1", "64:ff9b:1::c000:201"),
        ("64:ff9b:1:0:c0:2:100:0", "64:ff9b:1:0:c0:2:100:0"),
        ("192.0.2.1", "192.0.2.1"),
    ] {
        assert_eq!(key(ip(text)).to_string(), shown);
    }
}

#[cfg(feature = "serde")]
#[test]
fn client_sources_round_trip_through_toml() {
    let inside = TrustedProxies::networks(["10.0.0.0/8".parse().unwrap()]);
    for (text, source) in [
        ("", ClientSource::default()),
        ("trusted = 'none'\nheader = 'x-forwarded-for'", ClientSource::default()),
        ("trusted.networks = ['10.0.0.0/8']", ClientSource::new(inside)),
        (
            "trusted = { hops = 2 }\nheader = 'forwarded'\nipv6_prefix = 64",
            ClientSource::new(TrustedProxies::Hops(2))
                .header(http::header::FORWARDED)
                .ipv6_prefix(64)
                .unwrap(),
        ),
    ] {
        assert_eq!(toml::from_str(text), Ok(source.clone()));
        assert_eq!(toml::from_str(&toml::to_string(&source).unwrap()), Ok(source));
    }

    for (text, message) in [
        ("ipv6_prefix = 0", "invalid ipv6_prefix 0: expected 1 to 128"),
        ("header = 'x real ip'", "expected a header name"),
        ("trusted.networks = ['10.0.0.0/33']", "expected a prefix of 0 to 32"),
        ("trust = 'none'", "unknown field `trust`"),
    ] {
        let error = toml::from_str::<ClientSource>(text).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

/// An IPv6 client often has a whole `/56` network. If each address in that network had its own key,
/// the client could evade its limit by changing addresses (see express-rate-limit#502).
#[test]
fn ipv6_clients_are_counted_by_their_network() {
    let keys = ["2001:db8:0:1::1", "2001:db8:0:ff:9::2"].map(|text| key(ip(text)));
    assert_eq!(keys[0], keys[1]);
    assert_ne!(keys[0], key(ip("2001:db8:0:100::1")));
    let exact = |text| ClientSource::default().ipv6_prefix(128).unwrap().network(ip(text));
    assert_ne!(exact("2001:db8::1"), exact("2001:db8::2"));

    for prefix in [0, 129] {
        let error = ClientSource::default().ipv6_prefix(prefix).unwrap_err();
        assert_eq!((error.option(), error.expected()), ("ipv6_prefix", "1 to 128"));
    }
}

#[test]
fn a_cidr_network_contains_only_addresses_with_a_matching_prefix() {
    let network = |text: &str| text.parse::<Network>().expect(text);
    assert!(network("10.0.0.0/8").contains(ip("10.255.0.1")));
    assert!(network("10.7.7.7/8").contains(ip("10.255.0.1")));
    assert!(!network("10.0.0.0/8").contains(ip("11.0.0.1")));
    assert!(network("0.0.0.0/0").contains(ip("::ffff:1.2.3.4")));
    assert!(!network("::/0").contains(ip("1.2.3.4")), "families are kept apart");
    assert!(!network("0.0.0.0/0").contains(ip("2001:db8::1")));
    assert!(network("::ffff:10.0.0.0/104").contains(ip("10.1.1.1")));
    assert!(network("192.0.2.1").contains(ip("192.0.2.1")));
    assert_eq!(network("10.7.7.7/8").to_string(), "10.0.0.0/8");
    assert_eq!(network("::1").to_string(), "::1");

    for (text, expected) in [
        ("", "an address such as 10.0.0.0/8"),
        ("10.0.0/8", "an address such as 10.0.0.0/8"),
        ("10.0.0.0/", "a prefix of 0 to 32"),
        ("10.0.0.0/+8", "a prefix of 0 to 32"),
        ("10.0.0.0/33", "a prefix of 0 to 32"),
        ("::/129", "a prefix of 0 to 128"),
        // This network must be rejected. The `/8` applies to the IPv6 form, so it would match every
        // IPv4-mapped address, not just `10.0.0.0/8`.
        ("::ffff:10.0.0.0/8", "a prefix of 96 to 128"),
        ("::ffff:10.0.0.0/129", "a prefix of 96 to 128"),
    ] {
        assert_eq!(text.parse::<Network>().expect_err(text).expected(), expected, "{text}");
    }
}

proptest! {
    /// The fuzz target named `forwarded` checks the same property.
    #[test]
    fn forged_entries_never_hide_the_entries_of_proxies(
        written in prop_oneof![
            prop::collection::vec(any::<u8>(), 0..60),
            "[\"\\\\,;= \\[\\]:a-f0-9.]{0,60}".prop_map(String::into_bytes),
            "(for=\"?[0-9.]{0,9}\"?[,;] ?){0,6}".prop_map(String::into_bytes),
        ],
        own_line: bool,
    ) {
        for (field, appended, seen) in [
            ("x-forwarded-for", "203.0.113.7, 10.0.0.2", "203.0.113.7"),
            ("x-forwarded-for", "[2001:db8::7]:80,fd00::2", "2001:db8::7"),
            ("forwarded", "for=203.0.113.7, for=10.0.0.2", "203.0.113.7"),
            ("forwarded", "for=\"[2001:db8::7]\";by=\"a,\\\"b\",for=10.0.0.2", "2001:db8::7"),
        ] {
            let mut lines = vec![written.clone()];
            if own_line {
                lines.push(appended.into());
            } else {
                lines[0].extend_from_slice(b", ");
                lines[0].extend_from_slice(appended.as_bytes());
            }
            let found = source(field).address(Some(ip("10.0.0.1")), &lines);
            prop_assert_eq!(found, Some(ip(seen)));
            prop_assert_eq!(counted_hops(field, 2).address(None, &lines), Some(ip(seen)));
        }
    }

    #[test]
    fn a_client_address_is_found_for_any_header_value_if_the_peer_address_is_known(
        line in prop::collection::vec(any::<u8>(), 0..80),
        hops: u8,
    ) {
        for field in ["x-forwarded-for", "forwarded"] {
            prop_assert!(
                counted_hops(field, hops).address(Some(ip("10.0.0.1")), [&line]).is_some()
            );
        }
    }

    #[test]
    fn a_network_round_trips_through_its_text_form(bits: u128, v4: bool, prefix in 0_u8..=128) {
        let address = if v4 { IpAddr::V4((bits as u32).into()) } else { IpAddr::V6(bits.into()) };
        if let Some(network) = Network::new(address, prefix) {
            prop_assert_eq!(network.to_string().parse(), Ok(network));
            prop_assert!(network.contains(address));
        }
    }
}

#[test]
fn client_source_reads_all_lines_of_the_configured_header() {
    let mut headers = http::HeaderMap::new();
    headers.append("x-forwarded-for", http::HeaderValue::from_static("6.6.6.6, 203.0.113.7"));
    headers.append("x-forwarded-for", http::HeaderValue::from_static("10.0.0.2"));
    headers.append("forwarded", http::HeaderValue::from_static("for=6.6.6.6"));
    let plain = source("x-forwarded-for");
    let client = plain.0.address(Some(ip("10.0.0.1")), &headers);
    assert_eq!(client, Some(ip("203.0.113.7")));
}

#[test]
fn only_the_configured_header_is_read_and_only_from_a_trusted_peer() {
    let clients = [
        ("x-forwarded-for", "192.0.2.1", "192.0.2.1"),
        ("forwarded", "for=192.0.2.2", "192.0.2.2"),
        ("x-real-ip", "192.0.2.3", "192.0.2.3"),
        ("CF-Connecting-IP", "2001:db8::4", "2001:db8::4"),
    ];
    let headers = clients
        .iter()
        .map(|(name, line, _)| (name.parse().unwrap(), line.parse().unwrap()))
        .collect();

    for (name, _, client) in clients {
        let Source(source, _) = source(name);
        assert_eq!(source.address(Some(ip("10.0.0.1")), &headers), Some(ip(client)));
        assert_eq!(source.address(Some(ip("6.6.6.6")), &headers), Some(ip("6.6.6.6")));
    }
}
