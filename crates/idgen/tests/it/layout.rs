//! Ids and their parts.

use proptest::prelude::*;
use voussoir_idgen::{IdParts, Layout, Nanos, Snowflake, SnowflakeId, worker_of_host};

const ALL: [Layout; 3] = [Layout::TWITTER, Layout::DISCORD, Layout::INSTAGRAM];

fn id(number: u64) -> SnowflakeId {
    SnowflakeId::new(number).unwrap()
}

fn parts(layout: Layout, id: SnowflakeId) -> (u64, u64, u64) {
    let parts = layout.parts(id);
    (parts.timestamp, parts.worker, parts.sequence)
}

/// The id is the example in Wikipedia's article "Snowflake ID", a post by @Wikipedia at 2022-06-28
/// 16:07:40.105 UTC.
#[test]
fn documented_twitter_id_has_the_documented_parts() {
    let id = id(1_541_815_603_606_036_480);
    assert_eq!(parts(Layout::TWITTER, id), (367_597_485_448, 378, 0));
    assert_eq!(Layout::TWITTER.time(id), Nanos::from_millis(1_656_432_460_105));
}

/// The id is the example under "Convert Snowflake to `DateTime`" in Discord's API reference, with
/// the time 2016-04-30 11:18:25.796 UTC.
#[test]
fn documented_discord_id_has_the_documented_parts() {
    let id = id(175_928_847_299_117_063);
    assert_eq!(parts(Layout::DISCORD, id), (41_944_705_796, 1 << 5, 7));
    assert_eq!(Layout::DISCORD.time(id), Nanos::from_millis(1_462_015_105_796));
}

/// The id is the example in the article "Sharding & IDs at Instagram".
#[test]
fn documented_instagram_id_has_the_documented_parts() {
    let id = id(1_387_263_000 << 23 | 1_341 << 10 | (5_001 % 1_024));
    assert_eq!(parts(Layout::INSTAGRAM, id), (1_387_263_000, 1_341, 905));
}

#[test]
fn preset_layouts_run_out_of_timestamps_at_the_documented_time() {
    let ends = ALL.map(|layout| layout.end().as_nanos() / 1_000_000);
    assert_eq!(ends, [3_487_858_230_209, 3_619_093_655_552, 2_413_731_649_497]);
}

#[test]
fn a_layout_can_be_rebuilt_from_its_getters() {
    for layout in ALL {
        let timestamp = layout.timestamp_bits();
        let worker = layout.worker_bits();
        let copy = Layout::new(timestamp, worker, layout.sequence_bits()).unwrap();
        let copy = copy.with_epoch(layout.epoch());
        assert_eq!(copy, layout);
    }
    assert_eq!(Layout::TWITTER.epoch(), Nanos::from_millis(1_288_834_974_657));
}

#[test]
fn tiny_layouts_map_each_id_to_exactly_one_timestamp_worker_and_sequence() {
    for (timestamp_bits, worker_bits, sequence_bits) in
        [(1, 0, 0), (3, 2, 4), (5, 4, 0), (4, 0, 5), (2, 6, 1)]
    {
        let layout = Layout::new(timestamp_bits, worker_bits, sequence_bits).unwrap();
        let mut numbers = 0..;
        for timestamp in 0..1 << timestamp_bits {
            for worker in 0..=layout.max_worker() {
                for sequence in 0..1 << sequence_bits {
                    assert_eq!(
                        parts(layout, id(numbers.next().unwrap())),
                        (timestamp, worker, sequence)
                    );
                }
            }
        }
    }
}

#[test]
fn invalid_layouts_are_rejected() {
    for (timestamp, worker, sequence) in [(0, 10, 12), (42, 10, 12), (64, 0, 0), (u32::MAX, 1, 1)] {
        let error = Layout::new(timestamp, worker, sequence);
        assert_eq!(error.unwrap_err().option(), "layout");
    }
    assert!(Layout::new(63, 0, 0).is_ok());
}

proptest! {
    #[test]
    fn min_and_max_id_enclose_exactly_the_ids_of_their_millisecond(number in 1_u64 << 23..1 << 62) {
        for layout in ALL {
            let time = layout.time(id(number));
            let min = layout.min_id_at(time);
            let max = layout.max_id_at(time);
            prop_assert_eq!((layout.time(min), layout.time(max)), (time, time));
            prop_assert!(layout.time(id(min.to_u64() - 1)) < time);
            prop_assert!(layout.time(id(max.to_u64() + 1)) > time);
            prop_assert_eq!(layout.min_id_at(Nanos::ZERO), id(0));
            prop_assert_eq!(layout.max_id_at(Nanos::MAX).to_i64(), i64::MAX);
        }
    }
}

#[test]
fn worker_of_host_accepts_only_names_with_a_numeric_suffix_without_leading_zeros() {
    assert_eq!(worker_of_host("web-0"), Ok(0));
    assert_eq!(worker_of_host("my-web-1023.svc"), Ok(1_023));
    assert_eq!(worker_of_host("a-18446744073709551615"), Ok(u64::MAX));
    let invalid = ["", "web", "web-", "web-x", "web-1x", "web-+1", "web-007", "web-00", "7"];
    for name in invalid.into_iter().chain(["a-18446744073709551616"]) {
        assert!(worker_of_host(name).is_err(), "{name:?}");
    }
    let message = "invalid host name web: expected a name and a number, as in web-7";
    assert_eq!(worker_of_host("web").unwrap_err().to_string(), message);
}

#[test]
fn host_names_that_end_with_an_ip_address_give_no_worker_id() {
    for prefix in ["ip-", "ec2-", "my-host-", ""] {
        for domain in ["", ".ec2.internal", ".default.pod.cluster.local"] {
            let name = format!("{prefix}10-0-1-23{domain}");
            let error = worker_of_host(&name).unwrap_err().to_string();
            assert!(error.ends_with("not an IP address"), "{error}");
        }
    }

    assert_eq!(worker_of_host("api-1-2-23"), Ok(23));
}

#[test]
fn running_out_of_timestamps_gives_an_error_that_suggests_the_with_epoch_method() {
    let ids = Snowflake::builder(Layout::new(40, 5, 8).unwrap()).worker(1).build().unwrap();
    assert!(ids.next().unwrap_err().to_string().contains("with_epoch"));
}

fn any_layout() -> impl Strategy<Value = Layout> {
    (1..=63_u32, 0..63_u32, 0..63_u32).prop_map(|(timestamp, worker, sequence)| {
        let worker = worker % (64 - timestamp);
        Layout::new(timestamp, worker, sequence.min(63 - timestamp - worker)).unwrap()
    })
}

proptest! {
    #[test]
    fn composing_the_parts_of_an_id_gives_the_id(layout in any_layout(), bits in any::<u64>()) {
        let width = layout.timestamp_bits() + layout.worker_bits() + layout.sequence_bits();
        for id in [0, bits, u64::MAX].map(|bits| id(bits >> (64 - width))) {
            prop_assert_eq!(layout.compose(layout.parts(id)), Ok(id));
        }
    }

    #[test]
    fn the_error_from_compose_names_the_part_that_is_too_large(
        layout in any_layout(), excess in prop_oneof![Just(0), any::<u64>()],
    ) {
        let zero = layout.parts(id(0));
        let beyond = |bits: u32| excess.saturating_add(1 << bits);
        for (name, parts) in [
            ("timestamp", IdParts { timestamp: beyond(layout.timestamp_bits()), ..zero }),
            ("worker", IdParts { worker: beyond(layout.worker_bits()), ..zero }),
            ("sequence", IdParts { sequence: beyond(layout.sequence_bits()), ..zero }),
        ] {
            prop_assert_eq!(layout.compose(parts).map_err(|error| error.option()), Err(name));
        }
    }
}
