//! Damaged and unusual pictures and videos. The tests of feed and chat check the ordinary ones.

use std::fs;

use bytes::Bytes;
use common::Problem;
use common::media::{Format, MediaError, without_metadata};
use futures_util::{TryStreamExt, stream};
use testing::media::{video, video_with_location};
use testing::{has_python, installed, python};

#[test]
fn damaged_files_never_cause_a_panic() {
    let modules = ["PIL", "pillow_heif", "requests"];
    if !has_python(&modules) || !installed("ffmpeg") || !installed("exiftool") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    python("media.py", &modules, &["write", directory.path().to_str().unwrap()]);

    let seed = testing::seed();
    println!("seed {seed}");
    for entry in fs::read_dir(directory.path()).unwrap() {
        let photo = fs::read(entry.unwrap().path()).unwrap();
        let format = Format::detect(&photo).unwrap();
        let cleaned = format.clean(photo.clone()).unwrap();
        assert!(format.clean(cleaned.to_vec()).unwrap() == cleaned, "{format:?} changes again");

        let mut random = fastrand::Rng::with_seed(seed);
        for _ in 0..200 {
            let mut file = photo.clone();
            // Most lengths and offsets are near the start.
            for _ in 0..random.usize(1..4) {
                let end = random.usize(1..=file.len().min(2000));
                let bytes = [0, 1, 0xff, random.u8(..)];
                file[random.usize(..end)] = random.choice(bytes).unwrap();
            }
            if random.bool() {
                file.truncate(random.usize(..file.len()));
            }

            let length = format.clean(file).map_or(0, |cleaned| cleaned.len());
            assert!(length <= photo.len() + 256, "{format:?} has grown to {length} bytes");
        }
    }
}

#[test]
fn a_jpeg_needs_no_end_marker() {
    let [start, comment, scan] = [&b"\xff\xd8"[..], b"\xff\xfe\0\x06home", b"\xff\xda\0\x02pixels"];

    let cleaned = Format::Jpeg.clean([start, comment, scan].concat());
    assert_eq!(cleaned.unwrap(), [start, scan].concat());
    assert_eq!(Format::Jpeg.clean([start, comment].concat()), Err(MediaError::Damaged));
}

#[test]
fn a_reserved_marker_hides_no_segment_of_a_jpeg() {
    let start = &b"\xff\xd8\xff\xda\0\x02pixels\xff\x07\0\x0a\xff\xfe\0\x06"[..];
    let cleaned = Format::Jpeg.clean([start, b"home"].concat());
    assert_eq!(cleaned.unwrap(), [start, &[0; 4]].concat());
}

#[test]
fn a_gif_may_be_cut_off_or_have_stray_bytes() {
    let header = &b"GIF89a\x01\0\x01\0\0\0\0"[..];
    let comment = b"\x21\xfe\x04home\0";
    let frame = b"\x21\xf9\x04\0\0\0\0\0\x2c\0\0\0\0\x01\0\x01\0\0\x02\x06pixels\0";
    let half = &frame[..frame.len() - 4];

    for (blocks, expected) in [
        ([&comment[..], half].concat(), half.to_vec()),
        ([frame, &comment[..5]].concat(), [frame, &b";"[..]].concat()),
        ([frame, &b"\0;"[..]].concat(), [frame, &b"\0;"[..]].concat()),
        ([frame, &b"home"[..]].concat(), [frame, &b";"[..]].concat()),
        ([frame, &b"home"[..], frame].concat(), [frame, &b"\0"[..], frame, b";"].concat()),
    ] {
        let cleaned = Format::Gif.clean([header, &blocks].concat());
        assert_eq!(cleaned.unwrap(), [header, &expected].concat());
    }
    assert_eq!(Format::Gif.clean([header, comment].concat()), Err(MediaError::Damaged));
}

#[tokio::test]
async fn what_cannot_be_cleaned_does_not_pass_for_audio() {
    for (file, is_audio) in [
        (&b"\0\0\0\x18ftypcrx home"[..], false),
        (b"II*\0\x08\0\0\0home", false),
        (b"MM\0*\0\0\0\x08home", false),
        (b"RIFF\0\0\0\0AVI LIST", false),
        (b"RIFF\0\0\0\0WAVEfmt ", true),
    ] {
        let upload = stream::iter([Ok::<_, Problem>(Bytes::from_static(file))]);
        let stored = without_metadata("audio/wav", upload).try_collect::<Vec<_>>().await;
        assert_eq!(stored.is_ok(), is_audio, "{file:?}");
    }
}

fn boxed(kind: &str, content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32 + 8).to_be_bytes(), kind.as_bytes(), content].concat()
}

fn numbers(numbers: &[u32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

/// Where the content of `mdat` begins in the files below.
const DATA: u32 = 20;

/// Returns a HEIC file whose image and Exif item have these offsets and lengths.
fn heic(data: &[u8], image: [u32; 2], exif: [u32; 2]) -> Vec<u8> {
    let types = [
        &b"\0\0\0\0\0\x02"[..],
        &boxed("infe", b"\x02\0\0\0\0\x01\0\0hvc1\0"),
        &boxed("infe", b"\x02\0\0\0\0\x02\0\0Exif\0"),
    ];
    let locations = [
        &b"\0\0\0\0\x44\0\0\x02\0\x01\0\0\0\x01"[..],
        &numbers(&image),
        b"\0\x02\0\0\0\x01",
        &numbers(&exif),
    ];
    let meta = [vec![0; 4], boxed("iinf", &types.concat()), boxed("iloc", &locations.concat())];
    [boxed("ftyp", b"heic"), boxed("mdat", data), boxed("meta", &meta.concat())].concat()
}

/// Returns the content of `mdat` after cleaning.
fn cleaned_data(file: Vec<u8>) -> Result<Bytes, MediaError> {
    let cleaned = Format::detect(&file).unwrap().clean(file)?;
    let size = u32::from_be_bytes(*cleaned[DATA as usize - 8..].first_chunk().unwrap());
    Ok(cleaned.slice(DATA as usize..(DATA + size - 8) as usize))
}

#[test]
fn a_heic_file_keeps_its_pixels_and_no_other_data() {
    // The last two items are emptied, or reach to the end of the file.
    for exif in [[DATA, 4], [DATA + 4, 0], [DATA, 0]] {
        let cleaned = cleaned_data(heic(b"homepixelscopy", [DATA + 4, 6], exif));
        assert_eq!(cleaned.unwrap(), b"\0\0\0\0pixels\0\0\0\0"[..], "{exif:?}");
    }
}

#[test]
fn a_heic_file_is_refused_if_its_metadata_covers_the_picture() {
    for exif in [[DATA, 5], [DATA + 9, 1], [DATA + 10, 40], [0, 4]] {
        let file = heic(b"homepixels", [DATA + 4, 6], exif);
        assert_eq!(cleaned_data(file), Err(MediaError::Damaged), "{exif:?}");
    }
}

#[test]
fn a_heic_file_is_refused_if_its_pixels_lie_in_a_box_that_goes() {
    let mut file = heic(b"homepixels", [DATA + 4, 6], [DATA, 4]);
    file[DATA as usize - 4..][..4].copy_from_slice(b"skip");
    assert_eq!(cleaned_data(file), Err(MediaError::Damaged));
}

/// Returns a track with one chunk of `samples`, whose table of sizes has this content.
fn track(handler: &str, offset: u32, samples: u32, sizes: &[u32]) -> Vec<u8> {
    let stereo_16_bits = boxed("sowt", &numbers(&[0, 1, 0, 0, 0x2_0010, 0, 0]));
    let tables = [
        boxed("stsd", &[numbers(&[0, 1]), stereo_16_bits].concat()),
        boxed("stsc", &numbers(&[0, 1, 1, samples, 1])),
        boxed("stsz", &numbers(&[&[0], sizes].concat())),
        boxed("stco", &numbers(&[0, 1, offset])),
    ];
    let media = [
        boxed("hdlr", &[&[0; 8], handler.as_bytes()].concat()),
        boxed("minf", &boxed("stbl", &tables.concat())),
    ];
    let header = boxed("tkhd", &numbers(&[0, 0, 0, offset]));
    boxed("trak", &[header, boxed("mdia", &media.concat())].concat())
}

fn mp4(data: &[u8], tracks: &[Vec<u8>]) -> Vec<u8> {
    [boxed("ftyp", b"isom"), boxed("mdat", data), boxed("moov", &tracks.concat())].concat()
}

#[test]
fn an_mp4_file_keeps_its_frames_and_sound_and_no_other_data() {
    let tracks = [
        track("vide", DATA, 2, &[0, 2, 4, 2]),
        track("meta", DATA + 6, 1, &[3, 1]),
        // QuickTime gives each sample of uncompressed sound a size of 1.
        track("soun", DATA + 9, 2, &[1, 2]),
    ];
    let cleaned = cleaned_data(mp4(b"pixelsGPSlaughterhome", &tracks));
    assert_eq!(cleaned.unwrap(), b"pixels\0\0\0laughter\0\0\0\0"[..]);
}

#[test]
fn an_mp4_file_is_refused_if_its_tables_lose_a_frame() {
    let outside = track("vide", DATA + 1, 2, &[0, 2, 4, 2]);
    let in_no_chunk = track("vide", DATA, 1, &[0, 2, 4, 2]);
    for track in [outside, in_no_chunk] {
        assert_eq!(cleaned_data(mp4(b"pixels", &[track])), Err(MediaError::Damaged));
    }
}

#[test]
fn an_mp4_file_may_have_a_track_without_tables() {
    // Android writes this for a track that has got no samples, such as a muted microphone.
    let media = [boxed("hdlr", b"\0\0\0\0\0\0\0\0soun"), boxed("minf", &boxed("stbl", b""))];
    let silent = [boxed("tkhd", &numbers(&[0, 0, 0, 1])), boxed("mdia", &media.concat())];
    let tracks = [track("vide", DATA, 1, &[6, 1]), boxed("trak", &silent.concat())];

    assert_eq!(cleaned_data(mp4(b"pixelshome", &tracks)).unwrap(), b"pixels\0\0\0\0"[..]);
    assert_eq!(cleaned_data(mp4(b"pixelshome", &tracks[1..])), Err(MediaError::Damaged));
}

#[test]
fn an_mp4_file_keeps_sound_whose_table_understates_its_size() {
    // The table counts only one of the two channels, and ffmpeg follows the description instead.
    let cleaned = cleaned_data(mp4(b"laughterhome", &[track("soun", DATA, 2, &[2, 2])]));
    assert_eq!(cleaned.unwrap(), b"laughter\0\0\0\0"[..]);
}

#[test]
fn an_mp4_file_loses_its_dates_and_the_names_of_its_tracks() {
    let file = |date: &[u8], name: &[u8]| {
        let header = |kind, version: u8| {
            let dates = date.repeat(2 << version);
            boxed(kind, &[&[version, 0, 0, 0], &dates[..], b"time"].concat())
        };
        let handler = boxed("hdlr", &[&[0; 8], &b"soun"[..], &[0; 12], name].concat());
        let media = [header("mdhd", 1), handler, boxed("minf", &boxed("stbl", b""))];
        let named = boxed("trak", &[header("tkhd", 0), boxed("mdia", &media.concat())].concat());
        mp4(b"pixels", &[header("mvhd", 0), named, track("vide", DATA, 1, &[6, 1])])
    };
    assert_eq!(Format::Mp4.clean(file(b"date", b"home")).unwrap(), file(&[0; 4], &[0; 4]));
}

#[test]
fn an_encrypted_mp4_file_is_refused() {
    let mut file = mp4(b"pixels", &[track("vide", DATA, 1, &[6, 1])]);
    let codec = file.array_windows().position(|kind| kind == b"sowt").unwrap();
    file[codec..][..4].copy_from_slice(b"encv");
    assert_eq!(cleaned_data(file), Err(MediaError::UnknownFormat));
}

#[test]
fn a_webm_recording_may_be_cut_off() {
    let file = video(b"pixels");
    let cut = &file[..file.len() - 2];
    assert_eq!(Format::WebM.clean(cut.to_vec()).unwrap(), cut);

    let mut in_tags = video_with_location(b"pixels");
    in_tags.pop();
    assert_eq!(Format::WebM.clean(in_tags).unwrap(), file);
}

#[test]
fn a_webm_file_is_refused_if_its_tags_cover_frames() {
    let cluster = b"\x1f\x43\xb6\x75\xff\xe7\x81\x01\xa3\x85\x81\0\0\x80x";
    for size in [0x8f, 0x90, 0xff] {
        let file = [&video(b"pixels")[..], b"\x12\x54\xc3\x67", &[size], cluster].concat();
        assert_eq!(Format::WebM.clean(file), Err(MediaError::Damaged), "{size:x}");
    }
}

#[test]
fn a_file_of_countless_parts_is_refused() {
    let jpeg = [b"\xff\xd8".to_vec(), b"\xff\xfe\0\x02".repeat(100_001)].concat();
    let chunks = b"JUNK\0\0\0\0".repeat(100_001);
    let webp = [b"RIFF", &(chunks.len() as u32 + 4).to_le_bytes()[..], b"WEBP", &chunks].concat();

    // Each of these items has 65,535 extents, which take no space in the table.
    let locations = [&b"\0\0\0\0\0\0\0\x10"[..], &b"\0\x01\0\0\xff\xff".repeat(16)].concat();
    let meta = [vec![0; 4], boxed("iinf", &[0; 6]), boxed("iloc", &locations)].concat();
    let heic = [boxed("ftyp", b"heic"), boxed("meta", &meta)].concat();

    for file in [jpeg, webp, heic] {
        let format = Format::detect(&file).unwrap();
        assert_eq!(format.clean(file), Err(MediaError::TooManyParts), "{format:?}");
    }
}
