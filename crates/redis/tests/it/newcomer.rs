//! Tests of things that a new user may try, such as unusual keys or connecting before Redis has
//! started.

use std::sync::mpsc;
use std::time::Duration;

use voussoir_idgen::SnowflakeBuilder;
use voussoir_redis::{LeasedSnowflake, Redis, SharedLock};

use crate::server::Server;
use crate::{connect, options};

#[tokio::test]
async fn a_redis_limiter_supports_the_special_limits_unlimited_and_blocked() {
    let Some(server) = Server::start(&[]) else { return };
    let redis = connect(&server).await;

    for text in ["unlimited", "blocked"] {
        let limiter = options(text).build(&redis).unwrap();
        assert!(limiter.check_n("ada", 0).await.is_allowed());
        assert_eq!(limiter.check("ada").await.is_allowed(), text == "unlimited");
    }

    let limiter = options("unlimited, 2/h").build(&redis).unwrap();
    for is_allowed in [true, true, false] {
        assert_eq!(limiter.check("ada").await.is_allowed(), is_allowed);
    }
}

#[tokio::test]
async fn the_observer_receives_the_redis_error_that_caused_a_fallback() {
    let Some(server) = Server::start(&[]) else { return };
    let control = &mut server.connection();
    let rules = ["SETUSER", "app", "on", ">pass", "~*", "+@all"];
    redis::cmd("ACL").arg(&rules).exec(control).unwrap();

    let (errors, observed) = mpsc::channel();
    let url = server.url().replace("://", "://app:pass@") + "/?protocol=resp3";
    let redis = Redis::connect(&url).await.unwrap().with_timeout(Duration::from_secs(10));
    let redis = redis.with_observer(|_| panic!("harms neither the check nor the next observer"));
    let redis = redis.with_observer(move |error| errors.send(error.to_string()).unwrap());
    let limiter = options("1/h").build(&redis).unwrap();

    server.run("ACL SETUSER app -@scripting");
    assert!(!limiter.check("ada").await.is_allowed());
    let error = observed.try_recv().unwrap();
    assert!(error.contains("no permissions to run the 'eval' command"), "{error}");

    redis::cmd("ACL").arg(&["SETUSER", "app", "+@all"]).exec(control).unwrap();
    assert!(limiter.check("ada").await.is_allowed());
    assert!(observed.try_recv().is_err());
}

#[tokio::test]
async fn keys_may_contain_any_characters() {
    let Some(server) = Server::start(&[]) else { return };

    let limiter = options("1/h, log 1/day").build(&connect(&server).await).unwrap();
    let keys = [
        "", " ", "}", "{", "{}", "{}x", "a}:1/h", "\r\n", "\0", "*", "ä", "a", "a:", "a:1/h", "%s",
    ];
    for key in keys {
        let decision = limiter.check(key).await;
        assert!(decision.is_allowed(), "{key:?}");
    }
    let long = "x".repeat(1_000_000);
    assert!(limiter.check(&long).await.is_allowed());
}

#[tokio::test]
async fn a_long_sliding_log_is_searched_with_few_redis_reads() {
    let Some(server) = Server::start(&[]) else { return };
    let process = async || options("log 2000/h").build(&connect(&server).await).unwrap();
    let one = process().await;
    let other = process().await;

    for _ in 0..2_000 {
        assert!(one.check("ada").await.is_allowed());
    }

    let control = &mut server.connection();
    redis::cmd("CONFIG").arg("RESETSTAT").exec(control).unwrap();
    // To deny a check for all 2,000 tokens, the script needs the time at which the newest request
    // expires, so it has to search to the far end of the log.
    assert!(!other.check_n("ada", 2_000).await.is_allowed());

    let stats: redis::InfoDict = redis::cmd("INFO").arg("commandstats").query(control).unwrap();
    let reads: String = stats.get("cmdstat_zrange").unwrap();
    let calls = reads.trim_start_matches("calls=").split(',').next().unwrap();
    assert!(calls.parse::<u32>().unwrap() < 40, "{reads}");
}

#[tokio::test]
async fn a_limiter_a_lock_and_an_id_lease_can_share_a_connection_and_a_name() {
    let Some(server) = Server::start(&[]) else { return };
    let redis = connect(&server).await;
    let limiter = voussoir_redis::SharedLimiter::builder("ids", crate::plan("ids", "1000000/h"))
        .when_down(voussoir_redis::WhenDown::Deny)
        .build(&redis)
        .unwrap();
    let lock = SharedLock::new(&redis);
    let ttl = Duration::from_millis(200);
    let ids =
        LeasedSnowflake::start(&redis, "ids", SnowflakeBuilder::default(), ttl).await.unwrap();

    for request in 0..50 {
        let key = request.to_string();
        let (decision, locked) =
            tokio::join!(limiter.check(&key), lock.run("ids", async |_| ids.next().await),);
        assert!(decision.is_allowed() && locked.unwrap().is_ok());
    }
}

#[tokio::test]
async fn a_lazy_connection_finds_a_server_that_starts_later() {
    let Some(mut server) = Server::start(&[]) else { return };
    server.kill();
    let limiter =
        crate::options("100/s").build(&Redis::connect_lazy(&server.url()).unwrap()).unwrap();
    assert!(!limiter.check("ada").await.is_allowed());

    server.restart();
    let connected = async {
        while !limiter.check("ada").await.is_allowed() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), connected).await.unwrap();
}
