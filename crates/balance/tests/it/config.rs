//! Tests of the options' valid ranges, and of reading options from configuration files.

use std::time::Duration;

use voussoir_balance::{Algorithm, Balancer, BalancerBuilder, EjectionOptions, HealthOptions};

use crate::common::weighted;

#[test]
fn options_out_of_range_are_errors() {
    let option = |builder: BalancerBuilder<usize>| {
        builder.build().expect_err("out of range").option().to_owned()
    };
    let builder = || Balancer::builder(Algorithm::RoundRobin);

    assert_eq!(option(builder().panic_below(1.5)), "panic_below");
    assert_eq!(option(builder().load_bound(0.99)), "load_bound");

    let default = EjectionOptions::default();
    for (policy, expected) in [
        (default.failures(0), "failures"),
        (default.max_duration(Duration::ZERO), "max_duration"),
        (default.base_duration(Duration::from_secs(30)), "base_duration"),
        (default.base_duration(Duration::ZERO), "base_duration"),
        (default.max_share(2.0), "max_share"),
    ] {
        assert_eq!(option(builder().ejection(policy)), expected);
    }

    let health = HealthOptions::default().healthy_after(0);
    assert_eq!(option(builder().health(health)), "healthy_after");
    let backends = weighted(&[1, 1]).chain(weighted(&[1]));
    assert_eq!(option(builder().backends(backends)), "backend");
}

#[test]
fn algorithm_names_round_trip_and_the_parse_error_lists_them() {
    for &algorithm in Algorithm::ALL {
        assert_eq!(algorithm.to_string().parse(), Ok(algorithm));
        #[cfg(feature = "serde")]
        assert_eq!(serde_json::to_value(algorithm).expect("writable"), algorithm.to_string());
    }

    let error = "best".parse::<Algorithm>().expect_err("unknown name").to_string();
    assert!(
        Algorithm::ALL.iter().all(|algorithm| error.contains(&algorithm.to_string())),
        "{error}"
    );
}

#[test]
fn the_error_for_an_algorithm_name_from_other_software_suggests_our_equivalent() {
    for (name, hint) in [
        ("weighted_round_robin", "round_robin, which honors weights"),
        ("weighted_random", "random, which honors weights"),
        ("weighted_least_connections", "least_connections, which honors weights"),
        ("least_response_time", "peak_ewma, which compares latencies"),
        ("ip_hash", "`pick_ordered`"),
        ("consistent_hash", "`pick_ordered`"),
        ("consistent_hashing", "`pick_ordered`"),
    ] {
        let error = name.parse::<Algorithm>().expect_err("not our name").to_string();
        assert!(error.contains(hint), "{error}");
    }
}

#[cfg(feature = "serde")]
mod files {
    use voussoir_balance::{Algorithm, Backend, Balancer, BalancerBuilder};

    /// The part of a service's configuration file that describes a balancer.
    #[derive(Debug, serde::Deserialize)]
    struct Upstream {
        balancer: BalancerBuilder<String>,
        backends: Vec<Backend<String>>,
    }

    const FILE: &str = r#"
        [balancer]
        algorithm = "peak_ewma"
        health = { unhealthy_after = 5 }
        ejection = { base_duration = "30s", max_duration = "5m", failures = 50 }
        slow_start = "1m"
        panic_below = 0.5
        zone = "eu-1"
        load_bound = 1.25

        [[backends]]
        id = "a"
        value = "10.0.0.1:80"

        [[backends]]
        id = "b"
        value = "10.0.0.2:80"
        weight = 0
        priority = 1
        zone = "eu-1"
    "#;

    #[test]
    fn a_balancer_can_be_built_from_a_toml_config() {
        let Upstream { balancer: config, backends } = toml::from_str(FILE).expect("valid");
        let balancer = config.clone().backends(backends).build().expect("valid");
        assert_eq!(balancer.pick().expect("a is available").value(), "10.0.0.1:80");
        let status = serde_json::to_string(&balancer.backends()).expect("writable");
        assert!(status.contains(r#""id":"a","weight":1,"health":"healthy""#), "{status}");

        for text in [toml::to_string(&config).expect("writable"), String::new()] {
            let read: BalancerBuilder<String> = toml::from_str(&text).expect("valid");
            let expected =
                if text.is_empty() { &Balancer::builder(Algorithm::RoundRobin) } else { &config };
            assert_eq!(&read, expected);
        }
    }

    #[test]
    fn typos_and_invalid_values_in_a_config_file_are_errors() {
        for (from, to) in [
            ("peak_ewma", "best"),
            ("panic_below", "panic_blow"),
            ("\"30s\"", "30"),
            ("\"30s\"", "\"30 parsecs\""),
            ("unhealthy_after", "unhealthy"),
            ("weight", "wieght"),
            ("value = \"10.0.0.1:80\"", ""),
        ] {
            let text = FILE.replace(from, to);
            assert!(toml::from_str::<Upstream>(&text).is_err(), "{to}");
        }
    }
}
