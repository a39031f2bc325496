//! The `moov` box of a video or an animation describes its tracks.
//!
//! A track's *samples*, such as frames, are stored in runs that are called *chunks*. Three tables
//! give the offset of each chunk, the number of samples in it, and the size of each sample.

use std::collections::HashMap;

use super::boxes::{Kind, Part};
use super::iso::Plan;
use super::{MediaError, Result, number_at, take, take_number};

/// The handlers of the tracks that are kept: video, sound, animation, and transparency. Subtitles
/// are not among them, because drones record their position in subtitles.
const PLAYED: [&[u8]; 4] = [b"vide", b"soun", b"pict", b"auxv"];

const NEEDED_TABLES: [&Kind; 18] = [
    b"stsd", b"stts", b"ctts", b"cslg", b"stsc", b"stsz", b"stz2", b"stco", b"co64", b"stss",
    b"stps", b"stsh", b"sdtp", b"stdp", b"padb", b"sgpd", b"sbgp", b"subs",
];

/// What [fragments](super::fragments) need to know about a track.
#[derive(Clone, Copy)]
pub(super) struct Track {
    pub(super) is_kept: bool,
    pub(super) default_sample_size: usize,
}

/// The track with each id.
pub(super) type Tracks = HashMap<usize, Track>;

pub(super) fn read(movie: Part<'_>, plan: &mut Plan) -> Result<Tracks> {
    plan.erase_others(movie, &[b"mvhd", b"mvex", b"trak"])?;
    erase_dates_and_names(movie, plan)?;

    let mut tracks = Tracks::new();
    for track in movie.children()?.into_iter().filter(|part| part.kind == *b"trak") {
        let mut handler = track.child(b"mdia")?.child(b"hdlr")?.skip(8)?.content;
        let is_kept = PLAYED.contains(&take(&mut handler, 4)?);
        if is_kept {
            read_track(track, plan)?;
        } else {
            plan.erase(track)?;
        }

        let header = track.child(b"tkhd")?.content;
        let id = number_at(header, if number_at(header, 0, 1)? == 0 { 12 } else { 20 }, 4)?;
        tracks.entry(id).or_insert(Track { is_kept, default_sample_size: 0 }).is_kept |= is_kept;
    }

    if let Some(defaults) = movie.optional(b"mvex")? {
        plan.erase_others(defaults, &[b"mehd", b"trex"])?;
        for entry in defaults.children()?.into_iter().filter(|part| part.kind == *b"trex") {
            if let Some(track) = tracks.get_mut(&number_at(entry.content, 4, 4)?) {
                track.default_sample_size = number_at(entry.content, 16, 4)?;
            }
        }
    }
    Ok(tracks)
}

fn read_track(track: Part<'_>, plan: &mut Plan) -> Result<()> {
    let media = track.child(b"mdia")?;
    let information = media.child(b"minf")?;
    let tables = information.child(b"stbl")?;

    plan.erase_others(track, &[b"tkhd", b"tapt", b"tref", b"edts", b"mdia"])?;
    plan.erase_others(media, &[b"mdhd", b"hdlr", b"elng", b"minf"])?;
    plan.erase_others(information, &[b"vmhd", b"smhd", b"nmhd", b"hdlr", b"dinf", b"stbl"])?;
    plan.erase_others(tables, &NEEDED_TABLES)?;
    erase_dates_and_names(track, plan)?;
    erase_dates_and_names(media, plan)?;

    // Players would look for the tracks of time codes and chapter titles, which are gone.
    if let Some(references) = track.optional(b"tref")? {
        for reference in references.children()? {
            if matches!(&reference.kind, b"tmcd" | b"chap") {
                plan.erase(reference)?;
            }
        }
    }

    // Android writes no tables for a track that has got no samples.
    if tables.content.is_empty() {
        return Ok(());
    }

    // An encrypted track needs further boxes, and data that its chunks do not cover.
    let descriptions = tables.child(b"stsd")?.skip(8)?.children()?;
    if descriptions.iter().any(|it| matches!(&it.kind, b"encv" | b"enca")) {
        return Err(MediaError::UnknownFormat);
    }
    let is_sound = media.child(b"hdlr")?.skip(8)?.content.starts_with(b"soun");
    keep_chunks(tables, Sizes::read(tables, is_sound)?, plan)
}

/// Erases the date of the recording and the name of a track from the headers in `parent`.
fn erase_dates_and_names(parent: Part<'_>, plan: &mut Plan) -> Result<()> {
    for header in parent.children()? {
        let fields = match (&header.kind, header.content.first()) {
            (b"mvhd" | b"tkhd" | b"mdhd", Some(1)) => 4..20,
            (b"mvhd" | b"tkhd" | b"mdhd", _) => 4..12,
            (b"hdlr", _) => 24..header.content.len(),
            _ => continue,
        };
        plan.erase_fields(header, fields)?;
    }
    Ok(())
}

fn keep_chunks(tables: Part<'_>, mut sizes: Sizes<'_>, plan: &mut Plan) -> Result<()> {
    let (offsets, width) = match (tables.optional(b"stco")?, tables.optional(b"co64")?) {
        (Some(offsets), None) => (offsets, 4),
        (None, Some(offsets)) => (offsets, 8),
        _ => return Err(MediaError::Damaged),
    };
    let mut offsets = offsets.skip(4)?.content;

    // Each entry gives the number of samples in a chunk, from its own first chunk on.
    let mut counts = tables.child(b"stsc")?.skip(4)?.content;
    let length = take_number(&mut counts, 4)?.saturating_mul(12);
    let mut counts = take(&mut counts, length)?;

    let mut samples = 0;
    for chunk in 1..=take_number(&mut offsets, 4)? {
        while number_at(counts, 0, 4).is_ok_and(|first| first <= chunk) {
            samples = number_at(take(&mut counts, 12)?, 4, 4)?;
        }
        plan.keep(take_number(&mut offsets, width)?, sizes.take(samples)?)?;
    }

    // We cannot tell where the remaining samples are, and must not erase them.
    if sizes.samples_left > 0 { Err(MediaError::Damaged) } else { Ok(()) }
}

/// The sizes of a track's samples.
struct Sizes<'a> {
    samples_left: usize,
    layout: Layout<'a>,
}

enum Layout<'a> {
    /// Each sample has a size of `width` bytes in the table.
    Listed { table: &'a [u8], width: usize },
    /// Each packet of this many samples has this many bytes.
    Packets { samples: usize, bytes: usize },
}

impl<'a> Sizes<'a> {
    fn read(tables: Part<'a>, is_sound: bool) -> Result<Self> {
        let (sizes, is_compact) = match (tables.optional(b"stsz")?, tables.optional(b"stz2")?) {
            (Some(sizes), None) => (sizes, false),
            (None, Some(sizes)) => (sizes, true),
            _ => return Err(MediaError::Damaged),
        };
        let mut table = sizes.skip(4)?.content;
        let size = take_number(&mut table, 4)?;
        let samples_left = take_number(&mut table, 4)?;

        let described = || sound_layout(tables.child(b"stsd")?.skip(8)?.take_child()?);
        let layout = match size {
            bits @ (8 | 16) if is_compact => Layout::Listed { table, width: bits / 8 },
            _ if is_compact => return Err(MediaError::UnknownFormat),
            0 => Layout::Listed { table, width: 4 },
            1 if is_sound => described()?,
            // If the table understates uncompressed samples, players follow the description.
            _ if is_sound && let Ok(Layout::Packets { samples: 1, bytes }) = described() => {
                Layout::Packets { samples: 1, bytes: bytes.max(size) }
            }
            bytes => Layout::Packets { samples: 1, bytes },
        };
        Ok(Self { samples_left, layout })
    }

    /// Returns the total size of the next `count` samples.
    fn take(&mut self, count: usize) -> Result<usize> {
        let listed = count.min(self.samples_left);
        self.samples_left -= listed;

        match &mut self.layout {
            Layout::Listed { table, width } => (0..listed)
                .try_fold(0, |sum: usize, _| Ok(sum.saturating_add(take_number(table, *width)?))),
            Layout::Packets { samples, bytes } => {
                Ok(count.div_ceil(*samples).saturating_mul(*bytes))
            }
        }
    }
}

/// Reads the size of the samples from the description of a sound track. For uncompressed and
/// simply compressed sound, a MOV file has a 1 in the table of sizes instead.
fn sound_layout(description: Part<'_>) -> Result<Layout<'static>> {
    let number = |offset, width| number_at(description.content, offset, width);
    let channels = number(16, 2)?;

    let (samples, bytes) = match (number(8, 2)?, &description.kind) {
        (1, _) => (number(28, 4)?, number(36, 4)?),
        (2, _) => (number(60, 4)?, number(56, 4)?),
        (0, b"raw " | b"twos" | b"sowt" | b"NONE") => (1, channels * number(18, 2)?.div_ceil(8)),
        (0, b"ulaw" | b"alaw") => (1, channels),
        (0, b"ima4") => (64, channels * 34),
        _ => return Err(MediaError::UnknownFormat),
    };
    if samples == 0 || bytes == 0 {
        return Err(MediaError::UnknownFormat);
    }
    Ok(Layout::Packets { samples, bytes })
}
