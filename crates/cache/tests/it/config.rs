//! Options and their limits.

use core::time::Duration;

use voussoir_cache::store::WriteBehindConfig;
use voussoir_cache::{Cache, CacheConfig, ConfigError, EvictionPolicy};

const SEC: Duration = Duration::from_secs(1);

fn option(error: &ConfigError) -> &'static str {
    error.option()
}

#[test]
fn invalid_options_are_refused_by_name() {
    let builder = Cache::<u8, u8>::builder;
    assert_eq!(option(&builder(0).build().unwrap_err()), "capacity");
    assert_eq!(option(&builder(100).shards(3).build().unwrap_err()), "shards");
    assert_eq!(option(&builder(100).jitter(1.5).build().unwrap_err()), "jitter");
    assert_eq!(option(&builder(100).early_refresh(-1.0).build().unwrap_err()), "early_refresh");
    assert_eq!(option(&builder(100).ttl(Duration::ZERO).build().unwrap_err()), "ttl");
    let negative = builder(100).negative_ttl(SEC).share_errors(false);
    assert_eq!(option(&negative.build().unwrap_err()), "negative_ttl");
    let text = "mru".parse::<EvictionPolicy>().unwrap_err().to_string();
    assert!(text.contains("mru") && text.contains("s3_fifo"), "{text}");
    for policy in EvictionPolicy::ALL {
        assert_eq!(policy.to_string().parse(), Ok(policy));
    }
}

/// Every read used to reload the value.
#[test]
fn refresh_ahead_must_be_shorter_than_the_ttl() {
    let builder = Cache::<u8, u8>::builder(10).ttl(5 * SEC).refresh_ahead(5 * SEC);
    assert_eq!(option(&builder.build().unwrap_err()), "refresh_ahead");
}

#[test]
fn invalid_options_of_a_queue_are_refused_by_name() {
    let default = WriteBehindConfig::default;
    for (config, name) in [
        (WriteBehindConfig { batch_size: 0, ..default() }, "batch_size"),
        (WriteBehindConfig { capacity: 9, ..default() }, "capacity"),
        (WriteBehindConfig { max_attempts: 0, ..default() }, "max_attempts"),
        (WriteBehindConfig { backoff: 20 * SEC, ..default() }, "backoff"),
    ] {
        let queue = config.builder::<u8, u8, ()>(()).build();
        assert_eq!(option(&queue.unwrap_err()), name);
    }
}

#[test]
#[cfg(feature = "serde")]
fn configurations_are_read_from_text() {
    let json = r#"{"capacity": 1000, "policy": "s3_fifo", "ttl": "1m30s", "stale_if_error": "1h"}"#;
    let config: CacheConfig = serde_json::from_str(json).unwrap();
    let expected = CacheConfig {
        policy: EvictionPolicy::S3Fifo,
        ttl: Some(90 * SEC),
        stale_if_error: 3600 * SEC,
        ..CacheConfig::new(1000)
    };
    assert_eq!(config, expected);
    let written = serde_json::to_string(&config).unwrap();
    assert_eq!(serde_json::from_str::<CacheConfig>(&written).unwrap(), config);
    assert!(serde_json::from_str::<CacheConfig>(r#"{"capacity": 1, "tll": "1s"}"#).is_err());
    let cache: Cache<u8, u8> = config.builder().build().unwrap();
    assert_eq!((cache.capacity(), cache.policy()), (1000, EvictionPolicy::S3Fifo));

    let queue: WriteBehindConfig = serde_json::from_str(r#"{"interval": "5s"}"#).unwrap();
    assert_eq!(queue, WriteBehindConfig { interval: 5 * SEC, ..WriteBehindConfig::default() });
}

#[test]
fn a_seed_makes_evictions_repeatable() {
    let run = |seed| {
        let cache = Cache::<u32, u32>::builder(200).shards(2).seed(seed).build().unwrap();
        let mut random = voussoir_core::Random::seeded(1);
        for _ in 0..5000 {
            let below = random.below(2000) + 1;
            cache.get_or_insert_with(&random.below(below), || 0);
        }
        let mut keys: Vec<_> = cache.iter().map(|(key, _)| key).collect();
        keys.sort_unstable();
        (keys, cache.stats())
    };
    assert_eq!(run(7), run(7));
    assert_ne!(run(7), run(8));
}

#[test]
#[cfg(feature = "tracing")]
fn an_observer_of_tracing_accepts_every_event() {
    let cache = Cache::<u8, u8>::builder(1).observer(voussoir_cache::observe::tracing("numbers"));
    let cache = cache.build().unwrap();
    cache.insert(1, 1);
    cache.insert(2, 2);
    assert!(cache.get_or_load(&3, || Err::<u8, _>("down")).is_err());
    assert_eq!(cache.stats().observer_panics, 0);
}
