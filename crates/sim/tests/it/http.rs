//! Calls through a tower stack, as HTTP and as gRPC.

use std::sync::Arc;

use http::{Request, Response};
use parking_lot::Mutex;
use tower::{ServiceBuilder, ServiceExt};
use voussoir_breaker::ErrorClass;
use voussoir_sim::{Call, CallKind, Cluster, FaultKind, Neighbor, Scenario, SimBody};
use voussoir_tower::{Classify, DefaultClassifier};

use crate::common::*;

const GOOD_KINDS: [CallKind; 5] =
    [CallKind::Get, CallKind::Post, CallKind::Upload, CallKind::Stream, CallKind::Bidi];

fn over_http(cluster: Cluster) -> impl AsyncFn(Call) -> bool {
    let service = ServiceBuilder::new().timeout(cluster.timeout()).service(cluster);
    async move |call: Call| call.send(service.clone()).await
}

fn status(code: u16, retry_after: bool) -> FaultKind {
    FaultKind::Status { code, retry_after, share: 1.0 }
}

#[test]
fn simulated_faults_fail_the_same_calls_over_http_and_grpc_as_without_a_tower_stack() {
    use FaultKind::{BrokenBody, Crash, Down, Hang};

    for kind in [Down, Hang, Crash, BrokenBody, status(500, false), status(429, true)] {
        let scenario = outage(2, first_server(kind)).rate(5.0).calls(GOOD_KINDS);
        let expected = scenario.run(one_attempt).unwrap().client();
        assert!(expected.failed > 0);

        for is_grpc in [false, true] {
            let report = scenario.clone().grpc(is_grpc).run(over_http).unwrap();
            assert_eq!(report.client(), expected, "{report}");
            assert!(!report.to_string().contains("note:"), "{report}");
        }
    }
}

/// Runs an outage of the given kind, and returns the class that `DefaultClassifier` gives its last
/// error response.
fn class_of(kind: FaultKind, is_grpc: bool) -> Option<ErrorClass> {
    let class = Arc::new(Mutex::new(None));
    let report = outage(1, all_servers(kind)).rate(1.0).grpc(is_grpc).run(|cluster| {
        let class = Arc::clone(&class);
        let service = ServiceBuilder::new().map_response(move |response: Response<SimBody>| {
            assert!(!is_grpc || response.status() == 200);
            if let Some(found) = DefaultClassifier.response(response.status(), response.headers()) {
                *class.lock() = Some(found);
            }
            response
        });
        let service = service.service(cluster);
        async move |call: Call| call.send(service.clone()).await
    });

    assert!(report.is_ok());
    class.lock().take()
}

#[test]
fn a_simulated_error_status_gets_the_same_error_class_over_http_and_grpc() {
    let cases = [
        (status(429, true), ErrorClass::Refused { retry_after: Some(secs(1)) }),
        (status(429, false), ErrorClass::Refused { retry_after: None }),
        (status(500, false), ErrorClass::Transient),
        (status(503, true), ErrorClass::Unavailable { retry_after: secs(1) }),
        (status(503, false), ErrorClass::Transient),
        (status(504, false), ErrorClass::TimedOut),
    ];

    for (kind, expected) in cases {
        assert_eq!(class_of(kind, false), Some(expected), "{kind}");
        assert_eq!(class_of(kind, true), Some(expected), "{kind} as gRPC");
    }
}

#[test]
fn the_http_method_or_the_grpc_path_shows_whether_a_simulated_call_is_idempotent() {
    for is_grpc in [false, true] {
        let neighbor = Neighbor::new(CallKind::StalledUpload, secs(0)..secs(1));
        let scenario = Scenario::new().rate(5.0).calls(GOOD_KINDS).neighbor(neighbor).grpc(is_grpc);

        // The assertions below run inside the simulated client, but can still fail the test: after
        // a panic, the simulator sees a call that never ends, and `check` returns an error.
        let result = scenario.check(|cluster| {
            async move |call: Call| {
                let service = cluster.clone().map_request(|request: Request<SimBody>| {
                    let path = request.uri().path();
                    let by_path = path.contains("/Get") || path.contains("/Put");
                    assert_eq!(by_path, is_grpc && call.is_idempotent());
                    assert_eq!(request.method().is_idempotent(), !is_grpc && call.is_idempotent());
                    request
                });
                call.send(service).await
            }
        });
        result.unwrap();
    }
}

#[test]
fn a_simulated_call_fails_if_middleware_drops_the_request_extensions() {
    let report = Scenario::new().rate(1.0).run(|cluster| {
        let service =
            cluster.map_request(|request: Request<SimBody>| Request::new(request.into_body()));
        async move |call: Call| call.send(service.clone()).await
    });
    let totals = report.unwrap().client();
    assert_eq!(totals.failed, totals.calls);
}
