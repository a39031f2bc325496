#![no_main]

//! Decoding never panics, whatever the key, and encoding a decoded number gives the same code
//! again.

use voussoir::idgen::ShortCode;

libfuzzer_sys::fuzz_target!(|input: (u32, u128, &[u8])| {
    let (length, key, text) = input;
    let Ok(codes) = ShortCode::new(length, key) else { return };
    if let Ok(number) = codes.decode(text) {
        assert_eq!(codes.encode(number).expect("the number has a code").as_bytes(), text);
    }
});
