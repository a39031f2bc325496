//! Invalid options are errors, and no option causes a panic.

use std::ops::Range;
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use voussoir_sim::{
    CallKind, CheckError, Fault, FaultKind, Ingredient, Neighbor, Scenario, Simulation,
};

use crate::common::*;

#[test]
fn the_error_for_an_invalid_simulation_names_the_wrong_option() {
    let new = Simulation::new;
    let cases = [
        ("servers", new().servers(0)),
        ("rate", new().rate(f64::NAN)),
        ("rate", new().rate(1e300)),
        ("rate", new().rate(100_000.0)),
        ("utilization", new().utilization(0.0)),
        ("service_time", new().service_time(Duration::ZERO)),
        ("timeout", new().timeout(Duration::MAX)),
        ("latency", new().latency(Duration::ZERO, secs(1))),
        ("latency", new().latency(secs(2), secs(1))),
        ("latency", new().latency(millis(1), secs(2))),
        ("latency", new().latency(secs(1), secs(2)).timeout(secs(1))),
        ("latency", new().latency(secs(1), secs(2)).service_time(secs(1))),
        ("service_time", new().service_time(secs(1)).deadline(secs(1))),
        ("queue", new().queue(usize::MAX)),
        ("rate_limit", new().rate_limit(1, 0)),
        ("processes", new().processes(0)),
        ("patience", new().patience(Duration::ZERO)),
        ("deadline", new().deadline(Duration::ZERO)),
        ("calls", new().calls([])),
        ("calls", new().calls([CallKind::ErrorPage])),
        ("fault", new().fault(FaultKind::Spike { factor: f64::INFINITY })),
        ("ingredient", new().ingredient(Ingredient::Zones, 2.0)),
    ];

    for (option, simulation) in cases {
        assert_eq!(simulation.scenario(0).unwrap_err().option(), option, "{simulation:?}");
    }
}

#[test]
fn the_error_for_an_invalid_scenario_names_the_wrong_option() {
    let new = || Scenario::new().servers(2);
    let down = |time| Fault::new(FaultKind::Down, time);
    let cases = [
        ("workers", new().workers(0)),
        ("fault", new().fault(down(TROUBLE).on(2..3))),
        ("fault", new().fault(down(TROUBLE).on(1..1))),
        ("fault", new().fault(down(secs(2)..secs(1)))),
        ("fault", new().fault(down(secs(1)..secs(1)))),
        ("fault", new().fault(first_server(FaultKind::Spike { factor: 2.0 }))),
        (
            "fault",
            new().fault(all_servers(FaultKind::Status {
                code: 200,
                retry_after: false,
                share: 1.0,
            })),
        ),
        ("neighbor", new().neighbor(Neighbor::new(CallKind::Get, TROUBLE))),
        ("neighbor", new().neighbor(Neighbor::new(CallKind::SlowPage, TROUBLE).burst(1_000_000))),
        ("neighbor", new().neighbor(Neighbor::new(CallKind::Heavy, TROUBLE).cost(f64::NAN))),
        ("weights", new().weights([1, 0])),
        ("weights", new().weights([1, 1, 1])),
        ("latency", new().latency(Duration::ZERO, Duration::ZERO)),
        ("standby", new().standby([2])),
        ("standby", new().standby([0]).remote([1])),
        ("remote", new().remote([2])),
        ("remote", new().remote([0, 1])),
        ("join", new().join(secs(1), 1)),
        ("join", new().join(secs(1000), 2)),
        ("leave", new().leave(secs(1), 0).leave(secs(2), 1)),
        ("reweight", new().leave(secs(1), 0).reweight(secs(2), 0, 5)),
        ("announce_every", new().announce_every(Duration::ZERO)),
        ("client_start", new().client_start(secs(1000))),
    ];

    for (option, scenario) in cases {
        assert_eq!(scenario.run(one_attempt).unwrap_err().option(), option, "{scenario:?}");
    }
}

#[test]
fn an_empty_seed_range_is_a_configuration_error() {
    let Err(CheckError::Config(error)) = Simulation::new().check(5..5, one_attempt) else {
        panic!()
    };
    assert_eq!(error.to_string(), "invalid seeds []: expected at least one seed");
    assert_eq!(Simulation::new().run([], one_attempt).unwrap_err(), error);
    assert_eq!(Simulation::new().compare([], one_attempt, one_attempt).unwrap_err(), error);
}

#[test]
fn scenarios_generated_from_random_seeds_are_valid() {
    let always = |simulation: Simulation, &ingredient| simulation.ingredient(ingredient, 1.0);
    let everything = Ingredient::ALL.iter().fold(Simulation::new(), always);
    let extreme = everything.clone().timeout(Duration::from_millis(50)).rate(0.001);

    for simulation in [Simulation::new().all_ingredients(), everything, extreme] {
        for seed in (0..3000).chain([u64::MAX]) {
            assert_eq!(simulation.scenario(seed).err(), None, "seed {seed}");
        }
    }
}

#[cfg(feature = "serde")]
#[test]
fn simulations_and_scenarios_can_be_read_from_toml() {
    let text = "servers = 3\ntimeout = '2s'\ncalls = ['get']\nfault = 'hang'\n\
                ingredients = { zones = 0.5 }";
    let expected = Simulation::new().servers(3).timeout(secs(2)).calls([CallKind::Get]);
    let expected = expected.fault(FaultKind::Hang).ingredient(Ingredient::Zones, 0.5);
    assert_eq!(toml::from_str::<Simulation>(text).unwrap(), expected);
    assert!(toml::from_str::<Simulation>("sever = 3").is_err());

    let text = "latency = { p50 = '20ms', p99 = '1s' }\nprocesses = 4\ndeadline = '3s'";
    let expected = Simulation::new().latency(millis(20), secs(1)).processes(4).deadline(secs(3));
    assert_eq!(toml::from_str::<Simulation>(text).unwrap(), expected);

    let scenario = expected.deadline(Duration::MAX).scenario(0).unwrap();
    assert_eq!(toml::from_str::<Scenario>(&toml::to_string(&scenario).unwrap()).unwrap(), scenario);

    for seed in 0..100 {
        let scenario = Simulation::new().all_ingredients().scenario(seed).unwrap();
        assert_eq!(
            toml::from_str::<Scenario>(&toml::to_string(&scenario).unwrap()).unwrap(),
            scenario
        );
    }
}

fn count() -> impl Strategy<Value = usize> {
    select(&[0, 1, 1, 2, 2, 3, 1000, 100_000, usize::MAX][..])
}

fn number() -> impl Strategy<Value = f64> {
    select(&[f64::NAN, -1.0, 0.0, 1e-300, 0.001, 0.01, 0.5, 1.0, 1.0, 1000.0, f64::INFINITY][..])
}

fn time() -> impl Strategy<Value = Duration> {
    let usual = select(&[0, 1, 50, 1000, 5000, 600_000][..]).prop_map(Duration::from_millis);
    prop_oneof![8 => usual, 1 => select(vec![Duration::from_nanos(1), Duration::MAX])]
}

fn period() -> impl Strategy<Value = Range<Duration>> {
    (time(), time()).prop_map(|(start, end)| start..end)
}

fn fault_kind() -> impl Strategy<Value = FaultKind> {
    use FaultKind::*;
    prop_oneof![
        select(&[Down, Hang, Pause, Crash, BrokenBody, Reset][..]),
        number().prop_map(|factor| Slow { factor }),
        number().prop_map(|factor| Spike { factor }),
        number().prop_map(|share| SharedLimit { share }),
        number().prop_map(|share| PartialHang { share }),
        (select(&[0, 429, 599][..]), number()).prop_map(|(code, share)| Status {
            code,
            retry_after: true,
            share
        }),
    ]
}

/// Generates a scenario in which up to three options have extreme or out-of-range values. With more
/// such options, the scenario would hardly ever be valid.
fn scenario() -> impl Strategy<Value = Scenario> {
    let option = (0..22, count(), count(), time(), period(), number(), fault_kind());
    prop::collection::vec(option, 1..4).prop_map(|options| {
        let base = outage(2, first_server(FaultKind::Down)).rate(0.05);
        options.into_iter().fold(base, |it, (option, count, other, time, period, number, kind)| {
            let weight = u32::try_from(other).unwrap_or(u32::MAX);
            match option {
                0 => it.servers(count),
                1 => it.workers(count),
                2 => it.queue(count),
                3 => it.service_time(time).finish_canceled(true),
                // Scale the rate down, because the highest rates are valid but slow to simulate.
                4 => it.rate(number / 100.0),
                5 => it.timeout(time),
                6 => it.patience(time),
                7 => it.client_start(time),
                8 => it.weights([weight]),
                9 => it.remote([count]).remote_latency(time),
                10 => it.warm_up(time),
                11 => it.join(time, count),
                12 => it.leave(time, count),
                13 => it.reweight(time, count, weight),
                14 => it.observe_for(time),
                15 => it.fault(Fault::new(kind, period)),
                16 => it.fault(Fault::new(kind, period).on(count..other)),
                17 => it.standby([count]),
                18 => it.processes(weight),
                19 => it.deadline(time),
                20 => it.latency(period.start, period.end),
                _ => it.neighbor(
                    Neighbor::new(CallKind::Impatient, period)
                        .burst(count % 7)
                        .rate(number / 100.0),
                ),
            }
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn scenarios_with_extreme_options_do_not_panic(scenario in scenario()) {
        let text = scenario.to_string();
        match scenario.run(three_attempts) {
            Ok(report) => {
                prop_assert!(
                    report.checks().iter().all(|it| it.found.is_finite() && it.allowed.is_finite())
                );
                let output = format!("{report}{}", report.to_svg());
                prop_assert!(!output.contains("NaN"));
            }
            Err(error) => prop_assert!(text.contains(&error.to_string())),
        }
    }

    #[test]
    fn simulations_with_extreme_options_do_not_panic(
        options in prop::collection::vec((0..13, count(), number(), time(), fault_kind()), 1..5),
        seed in any::<u64>(),
    ) {
        let always = |simulation: Simulation, &ingredient| simulation.ingredient(ingredient, 1.0);
        let base = Ingredient::ALL.iter().fold(Simulation::new(), always);
        let simulation = options.into_iter().fold(
            base,
            |it, (option, count, number, time, kind)| match option {
                0 => it.servers(count),
                1 => it.rate(100.0 * number),
                2 => it.utilization(number),
                3 => it.service_time(time),
                4 => it.timeout(time),
                5 => it.fault(kind),
                6 => it.latency(time, time.saturating_mul(count as u32)),
                7 => it.queue(count),
                8 => it.patience(time),
                9 => it.deadline(time),
                10 => it.processes(count as u32).worker_pool(count),
                11 => it.rate_limit(count as u32, 1),
                _ => it.ingredient(Ingredient::Weights, number),
            },
        );
        let _ = simulation.scenario(seed);
    }
}
