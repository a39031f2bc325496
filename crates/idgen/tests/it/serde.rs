//! Ids and settings in JSON and in binary formats.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{from_str, json, to_value};
use voussoir_idgen::{ClockStrategy, Layout, Nanos, Snowflake, SnowflakeBuilder, SnowflakeId};

/// 2^53 + 1, the first integer that JavaScript cannot represent exactly.
const NUMBER: u64 = 9_007_199_254_740_993;

#[test]
fn ids_serialize_as_decimal_strings_by_default() {
    let id = SnowflakeId::new(NUMBER).unwrap();
    let json = json!("9007199254740993");
    assert_eq!(to_value(id).unwrap(), json);
    assert_eq!(from_str::<SnowflakeId>(&json.to_string()).unwrap(), id);
}

#[test]
fn layouts_round_trip_through_json() {
    let ours = Layout::new(41, 10, 12).unwrap().with_epoch(Nanos::from_secs(1_735_689_600));
    let text = r#"{ "timestamp": 41, "worker": 10, "sequence": 12, "epoch": "1735689600s" }"#;
    assert_eq!(from_str::<Layout>(text).unwrap(), ours);
    for layout in [ours, Layout::TWITTER, Layout::INSTAGRAM] {
        let text = to_value(layout).unwrap().to_string();
        assert_eq!(from_str::<Layout>(&text).unwrap(), layout, "{text}");
    }
}

#[test]
fn generator_is_built_from_a_configuration() {
    assert_eq!(from_str::<SnowflakeBuilder>("{}").unwrap(), SnowflakeBuilder::default());
    let text = r#"{ "worker": 7, "when_exhausted": { "borrow": { "at_most": "100ms" } } }"#;
    let config = from_str::<SnowflakeBuilder>(text).unwrap();
    let at_most = Duration::from_millis(100);
    let builder = Snowflake::builder(Layout::TWITTER).worker(7);
    assert_eq!(config, builder.when_exhausted(ClockStrategy::Borrow { at_most }));
    let id = config.build().unwrap().next().unwrap();
    assert_eq!(Layout::TWITTER.parts(id).worker, 7);
}

#[test]
fn invalid_settings_are_rejected_with_the_reason() {
    let error = |text: &str| from_str::<Layout>(text).unwrap_err().to_string();
    let bits = error(r#"{ "timestamp": 48, "worker": 10, "sequence": 12 }"#);
    assert!(bits.contains("expected at most 63 in total"), "{bits}");
    let unknown = error(r#"{ "timestamp": 41, "worker": 10, "sequence": 12, "unit": "1ms" }"#);
    assert!(unknown.contains("unknown field `unit`"), "{unknown}");
    assert!(from_str::<SnowflakeBuilder>(r#"{ "wroker": 7 }"#).is_err());
}

#[test]
fn ids_also_deserialize_from_json_numbers() {
    let id = SnowflakeId::new(NUMBER).unwrap();
    assert_eq!(from_str::<SnowflakeId>(&NUMBER.to_string()).unwrap(), id);
    for invalid in ["\"007\"", "\"\"", "-1", "9223372036854775808", "1.5", "null", "\"x\""] {
        assert!(from_str::<SnowflakeId>(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn ids_deserialize_from_a_u64_in_binary_formats() {
    use serde::de::value::{Error, U64Deserializer};
    use serde::de::{Deserializer, IntoDeserializer, Visitor};

    /// A format that is not human-readable and contains only numbers.
    struct Binary(u64);

    impl<'de> Deserializer<'de> for Binary {
        type Error = Error;

        fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let number: U64Deserializer<Error> = self.0.into_deserializer();
            number.deserialize_any(visitor)
        }

        fn is_human_readable(&self) -> bool {
            false
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
            option unit unit_struct newtype_struct seq tuple tuple_struct map struct enum
            identifier ignored_any
        }
    }

    assert_eq!(SnowflakeId::deserialize(Binary(NUMBER)).unwrap().to_u64(), NUMBER);
    assert!(SnowflakeId::deserialize(Binary(u64::MAX)).is_err());
}
