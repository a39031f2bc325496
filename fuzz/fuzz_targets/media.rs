#![no_main]

//! Fuzzes the cleaning of pictures and videos in `systems/`. No file may cause a panic or grow
//! much, and a cleaned file must keep its format and not change when it is cleaned again.
//!
//! This target compiles only the cleaning code, so with `--no-default-features`, it builds quickly.
//! `systems/testing/clients/media.py write fuzz/corpus/media` gives it files to start from.

#[allow(dead_code)]
#[path = "../../systems/common/src/media"]
mod media {
    pub mod format;
}

use media::format::Format;

/// The most that the Exif data or the header of a cleaned file can add.
const MAX_GROWTH: usize = 256;

libfuzzer_sys::fuzz_target!(|file: &[u8]| {
    let Ok(Some(format)) = Format::of_upload("image/png", file) else { return };
    let Ok(cleaned) = format.clean(file.to_vec()) else { return };

    assert!(cleaned.len() <= file.len() + MAX_GROWTH);
    assert_eq!(Format::detect(&cleaned), Some(format));
    assert_eq!(format.clean(cleaned.to_vec()), Ok(cleaned));
});
