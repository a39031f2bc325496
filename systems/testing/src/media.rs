//! Small videos for the tests of uploads, which need no ffmpeg.

/// The location in a [`video_with_location`].
pub const LOCATION: &str = "+48.8582+002.2945/";

/// Returns a `WebM` file without metadata, which ends with its only frame.
pub fn video(frame: &[u8]) -> Vec<u8> {
    let track = element(b"\xae", b"\xd7\x81\x01\x83\x81\x01");
    let block = element(b"\xa3", &[b"\x81\0\0\x80", frame].concat());

    // As in a browser's recording, the segment and the cluster do not state their sizes.
    let segment = b"\x1a\x45\xdf\xa3\x80\x18\x53\x80\x67\xff";
    let cluster = b"\x1f\x43\xb6\x75\xff\xe7\x81\0";
    [&segment[..], &element(b"\x16\x54\xae\x6b", &track), cluster, &block].concat()
}

/// Like [`video`], but tags with the [`LOCATION`] follow the frame.
pub fn video_with_location(frame: &[u8]) -> Vec<u8> {
    [video(frame), element(b"\x12\x54\xc3\x67", LOCATION.as_bytes())].concat()
}

fn element(id: &[u8], content: &[u8]) -> Vec<u8> {
    let size = content.len() as u64 | 1 << 56;
    [id, &size.to_be_bytes(), content].concat()
}
