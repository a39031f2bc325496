//! The gateway refuses to proxy to itself.

use gateway::Gateway;

use crate::discovery::{OPEN, ids, register};
use crate::reload::{Configured, config};
use crate::support::{self, free_address, get};

#[tokio::test]
async fn a_server_cannot_register_one_of_the_gateways_own_ports() {
    let configured = Configured::start(&config(OPEN, &[])).await;
    let gateway = &configured.gateway;

    for address in [gateway.address(), gateway.console_address()] {
        assert_eq!(register(gateway, "a", address.port()).await, 409);
    }
    assert!(ids(gateway).await.is_empty());
}

#[tokio::test]
async fn the_gateways_own_address_is_rejected_as_an_upstream_in_several_spellings() {
    let configured = Configured::start(&config(OPEN, &[])).await;
    let port = configured.gateway.address().port();

    for (host, is_own) in [
        ("127.0.0.1", true),
        ("LOCALHOST", true),
        ("0.0.0.0", true),
        ("[::ffff:127.0.0.1]", true),
        ("127.0.0.2", false),
    ] {
        let upstream = format!("[[upstream]]\nid = 'a'\nurl = 'http://{host}:{port}'");
        std::fs::write(&configured.file, config(&format!("{OPEN}{upstream}"), &[])).unwrap();

        let error = configured.gateway.reload().err().map(|error| error.to_string());
        assert_eq!(error.is_some_and(|it| it.contains("the gateway itself")), is_own, "{host}");
    }
}

#[tokio::test]
async fn a_loop_through_another_gateway_ends_with_status_508() {
    let addresses = [free_address(90), free_address(91)];
    let mut gateways = Vec::new();
    for (own, other) in addresses.iter().zip(addresses.iter().rev()) {
        let mut config = support::config(support::ONLY_CALLS, &[*other]);
        config.listen = *own;
        gateways.push(Gateway::start(config).await.unwrap());
    }

    let answer = get(&gateways[0], "/").await;
    assert!(answer.status == 508 && answer.body.contains("loop-detected"), "{answer:?}");
}
