#![no_main]

//! Fuzzes the path handling of the proxies in `systems/`. No pattern or path may cause a panic, and
//! a parse error must name a column within the pattern. A valid pattern must match its own text as
//! a path, and survive a round trip through `Display`.

use common::paths::{PathPattern, readings};

libfuzzer_sys::fuzz_target!(|text: &str| {
    match text.parse::<PathPattern>() {
        Ok(pattern) => {
            assert!(pattern.matches(text));
            assert_eq!(pattern.to_string().parse(), Ok(pattern));
        }
        Err(error) => {
            let column = error.given().rsplit(' ').next().and_then(|column| column.parse().ok());
            assert!((1..=text.chars().count() + 1).contains(&column.unwrap_or(0)), "{error:?}");
        }
    }

    if let Some(mut readings) = readings(text) {
        assert_eq!(readings.next().as_deref(), Some(text));
    }
});
