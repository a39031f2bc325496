#![no_main]

//! Parsing never panics, an error names a position within the text, and a parsed value survives a
//! round trip through `Display`.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use voussoir::breaker::Backoff;
use voussoir::idgen::{Base62, SnowflakeId, worker_of_host};
use voussoir::quorum::{HlcTime, VectorClock};
use voussoir::ratelimit::Limit;

fn round_trip<T>(text: &str, position: impl Fn(&T::Err) -> usize, end: usize)
where
    T: FromStr<Err: Debug + PartialEq> + Display + Debug + PartialEq,
{
    match text.parse::<T>() {
        Ok(value) => assert_eq!(value.to_string().parse(), Ok(value)),
        Err(error) => assert!((1..=end + 1).contains(&position(&error)), "{error:?}"),
    }
}

/// Returns the position (a column or a word number) that the error reports. It is the number at the
/// end of `error.given()`.
fn column(error: &voussoir::ConfigError) -> usize {
    error.given().rsplit(' ').next().and_then(|column| column.parse().ok()).unwrap_or(0)
}

/// Checks a type whose values have exactly one string form. If `text` parses, displaying the value
/// must give `text` again.
fn unique<T, E>(text: &str, parsed: Result<T, E>, display: impl Fn(T) -> String) {
    if let Ok(value) = parsed {
        assert_eq!(display(value), text);
    }
}

libfuzzer_sys::fuzz_target!(|text: &str| {
    let characters = text.chars().count();
    round_trip::<Limit>(text, column, characters);
    round_trip::<Backoff>(text, column, text.split_whitespace().count());
    match voussoir::duration::parse(text) {
        Ok(duration) => {
            let text = voussoir::duration::text(duration).to_string();
            assert_eq!(voussoir::duration::parse(&text), Ok(duration));
        }
        Err(error) => assert!((1..=characters + 1).contains(&column(&error))),
    }

    unique(text, text.parse::<HlcTime>(), |time| time.to_string());
    unique(text, text.parse::<VectorClock<u64>>(), |clock| clock.to_string());
    unique(text, text.parse::<SnowflakeId>(), |id| id.to_string());
    unique(text, SnowflakeId::from_base62(text), SnowflakeId::to_base62);
    unique(text, Base62::decode(text), Base62::encode);
    if let Ok(worker) = worker_of_host(text) {
        let host = text.split('.').next().unwrap_or_default();
        assert!(host.ends_with(&worker.to_string()));
    }
});
