//! The text forms of numbers and ids. Decoding must accept exactly the strings that encoding can
//! return.

use std::collections::HashMap;

use proptest::prelude::*;
use test_support::cases;
use voussoir_idgen::{Base62, CodeError, SnowflakeId};

const ALPHABET: &str = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

fn encode_slowly(mut number: u64) -> String {
    let mut digits = Vec::new();
    loop {
        digits.push(ALPHABET.as_bytes()[(number % 62) as usize]);
        number /= 62;
        if number == 0 {
            break;
        }
    }

    digits.reverse();
    String::from_utf8(digits).unwrap()
}

/// Decodes `text` naively. Returns `None` if it is empty, has leading zeros or invalid digits, or
/// is too large.
fn decode_slowly(text: &[u8]) -> Option<u64> {
    if text.is_empty() || text.len() > 1 && text[0] == b'0' {
        return None;
    }
    let number = text.iter().try_fold(0_u128, |number, byte| {
        let digit = ALPHABET.bytes().position(|digit| digit == *byte)?;
        number.checked_mul(62)?.checked_add(digit as u128)
    });
    u64::try_from(number?).ok()
}

/// Generates numbers of every length, as well as powers of 62 and their neighbors.
fn numbers() -> impl Strategy<Value = u64> {
    let beside =
        (0..11_u32, -1..=1_i64).prop_map(|(power, by)| 62_u64.pow(power).wrapping_add_signed(by));
    prop_oneof![(any::<u64>(), 0..64_u32).prop_map(|(number, by)| number >> by), beside]
}

#[test]
fn strings_of_up_to_3_bytes_decode_only_if_they_are_canonical_base62() {
    let text_of = |number: u64| (encode_slowly(number).into_bytes(), number);
    let valid: HashMap<Vec<u8>, u64> = (0..62 * 62 * 62).map(text_of).collect();
    let check = |text: &[u8]| {
        assert_eq!(Base62::decode(text).ok(), valid.get(text).copied(), "{}", text.escape_ascii());
        assert!(Base62::decode_fixed(text).is_err());
    };

    check(b"");
    for a in 0..=u8::MAX {
        check(&[a]);
        for b in 0..=u8::MAX {
            check(&[a, b]);
        }
    }

    for a in 0..128 {
        for b in 0..128 {
            for c in 0..128 {
                check(&[a, b, c]);
            }
        }
    }
}

#[test]
fn numbers_that_overflow_a_u64_are_rejected() {
    let max = Base62::encode(u64::MAX);
    assert_eq!(Base62::decode(&max), Ok(u64::MAX));
    let last = ALPHABET.find(&max[10..]).unwrap();
    let next = format!("{}{}", &max[..10], &ALPHABET[last + 1..last + 2]);
    let error = Err(CodeError::OutOfRange { given: 1 << 64, max: u64::MAX });
    assert_eq!(Base62::decode(&next), error);
    assert_eq!(Base62::decode_fixed(&next), error);
}

/// The errors include one for leading zeros. Unlike the fbernier/base62 crate, we reject leading
/// zeros, so that each number has only one valid encoding.
#[test]
fn errors_say_what_was_given_and_what_was_expected() {
    let error = |text: &str| Base62::decode(text).unwrap_err().to_string();
    let zero = "invalid leading zero: expected the shortest form of the number";
    assert_eq!(error(""), "invalid length 0: expected 1 to 11 characters");
    assert_eq!(error("001"), zero);
    assert_eq!(error("00"), zero);
    assert_eq!(error("a+b"), "invalid character `+` at column 2: expected 0-9, A-Z, a-z");
    assert_eq!(error("aé"), r"invalid character `\xc3` at column 2: expected 0-9, A-Z, a-z");
    assert_eq!(error("000000000000"), "invalid length 12: expected 1 to 11 characters");
    assert_eq!(Base62::decode("0"), Ok(0));

    // This is a regression test. The message used to ask for "11 digits or more", although more
    // than 11 digits were rejected, too.
    let short = SnowflakeId::from_base62("1ptWyK4WgZ").unwrap_err();
    assert_eq!(short.to_string(), "invalid length 10: expected 11 characters");
    let large = SnowflakeId::from_base62("zzzzzzzzzzz").unwrap_err();
    assert_eq!(
        large.to_string(),
        "number 52036560683837093887 out of range: expected 0 to 18446744073709551615"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(300, 300)))]

    #[test]
    fn encoding_matches_a_naive_encoder_and_round_trips(number in numbers()) {
        let text = encode_slowly(number);
        prop_assert_eq!(Base62::encode(number), text.as_str());
        prop_assert_eq!(Base62::encode_fixed(number), format!("{text:0>11}"));
        prop_assert_eq!(Base62::decode(&text), Ok(number));
        prop_assert_eq!(Base62::decode_fixed(Base62::encode_fixed(number)), Ok(number));
    }

    #[test]
    fn fixed_length_encodings_sort_in_numeric_order(a in numbers(), b in numbers()) {
        let text = Base62::encode_fixed;
        prop_assert_eq!(text(a).cmp(&text(b)), a.cmp(&b));
    }

    #[test]
    fn mutated_encodings_decode_only_if_they_are_canonical_base62(number in numbers()) {
        for text in mutations(Base62::encode(number).as_bytes()) {
            prop_assert_eq!(Base62::decode(&text).ok(), decode_slowly(&text));
        }
        for text in mutations(Base62::encode_fixed(number).as_bytes()) {
            let encode = |number| Base62::encode_fixed(number).as_bytes().to_vec();
            is_canonical(&text, Base62::decode_fixed(&text), encode)?;
        }
    }

    #[test]
    fn each_id_has_exactly_one_base62_encoding_and_one_decimal_encoding(number in 0..=i64::MAX as u64) {
        type Form = (fn(SnowflakeId) -> Vec<u8>, fn(&[u8]) -> Result<SnowflakeId, CodeError>);
        const FORMS: [Form; 2] = [
            (|id| id.to_base62().as_bytes().to_vec(), |text| SnowflakeId::from_base62(text)),
            (|id| id.to_string().into_bytes(), |text| String::from_utf8_lossy(text).parse()),
        ];

        let id = SnowflakeId::new(number).unwrap();
        for (encode, decode) in FORMS {
            prop_assert_eq!(decode(&encode(id)), Ok(id));
            for text in mutations(&encode(id)).filter(|text| text.is_ascii()) {
                is_canonical(&text, decode(&text), encode)?;
            }
        }
        prop_assert_eq!(id.to_i64().try_into(), Ok(id));
    }
}

/// Returns every variant of `text` with one byte replaced, removed, inserted, or swapped with its
/// neighbor.
fn mutations(text: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let mut mutations = Vec::new();
    for at in 0..=text.len() {
        let (before, behind) = text.split_at(at);
        mutations.extend((0..=u8::MAX).map(|byte| [before, &[byte], behind].concat()));
        if let Some((_, rest)) = behind.split_first() {
            mutations.extend((0..=u8::MAX).map(|byte| [before, &[byte], rest].concat()));
            mutations.push([before, rest].concat());
        }
        if let [first, second, rest @ ..] = behind {
            mutations.push([before, &[*second, *first], rest].concat());
        }
    }
    mutations.into_iter()
}

fn is_canonical<T>(
    text: &[u8],
    decoded: Result<T, CodeError>,
    encode: impl Fn(T) -> Vec<u8>,
) -> Result<(), TestCaseError> {
    if let Ok(number) = decoded {
        prop_assert_eq!(encode(number), text);
    }
    Ok(())
}

#[test]
fn ids_of_2_to_the_63_or_more_are_rejected() {
    let last = SnowflakeId::new(i64::MAX as u64).unwrap();
    assert!(SnowflakeId::new(1 << 63).is_err());
    let error = SnowflakeId::try_from(-1_i64).unwrap_err();
    assert_eq!(error.to_string(), "number -1 out of range: expected 0 to 9223372036854775807");
    let too_large = Err(CodeError::OutOfRange { given: 1 << 63, max: last.to_u64() });
    assert_eq!("9223372036854775808".parse(), too_large);
    assert_eq!(SnowflakeId::from_base62(Base62::encode(1 << 63)), too_large);
    assert_eq!(last.to_string(), "9223372036854775807");
    assert_eq!(last.to_base62(), "AzL8n0Y58m7");
}

#[test]
fn decimal_ids_have_no_sign_and_no_leading_zeros() {
    for text in ["+7", "-7", "007", "00", " 7", "7 ", "", "7_000", "18446744073709551616"] {
        assert!(text.parse::<SnowflakeId>().is_err(), "{text:?}");
    }
    assert_eq!("0".parse::<SnowflakeId>().map(SnowflakeId::to_u64), Ok(0));
}
