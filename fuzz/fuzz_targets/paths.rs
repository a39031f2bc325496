#![no_main]

//! Fuzzes the path handling of the proxies in `systems/`. No pattern or path causes a panic, and a
//! parse error names a column within the text. A valid pattern matches its own text, and survives a
//! round trip through `Display`.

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
