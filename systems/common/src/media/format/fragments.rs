//! Recorders, such as those of browsers, write an MP4 file in *fragments*. Each has a `moof` box,
//! in which a `traf` box for each track lists the runs of samples that follow.

use super::boxes::{Kind, Part};
use super::iso::Plan;
use super::tracks::Tracks;
use super::{MediaError, Result, take, take_number};

const NEEDED_BOXES: [&Kind; 7] = [b"tfhd", b"tfdt", b"trun", b"sdtp", b"sgpd", b"sbgp", b"subs"];

/// The flag of a `tfhd` box that makes the track's offsets count from the start of the fragment.
const BASE_IS_FRAGMENT: usize = 0x2_0000;

pub(super) fn read(fragment: Part<'_>, tracks: &Tracks, plan: &mut Plan) -> Result<()> {
    plan.erase_others(fragment, &[b"mfhd", b"traf"])?;

    // Without a base of its own, a track's data follows that of the previous track. Players cannot
    // find that place if the previous track is erased.
    let mut previous_end = Some(fragment.start);
    for part in fragment.children()?.into_iter().filter(|part| part.kind == *b"traf") {
        let mut header = Fields::new(part.child(b"tfhd")?)?;
        let track = tracks.get(&take_number(&mut header.rest, 4)?).ok_or(MediaError::Damaged)?;
        if !track.is_kept {
            plan.erase(part)?;
            previous_end = None;
            continue;
        }

        let base = match header.take(0x1, 8)? {
            Some(base) => base,
            None if header.flags & BASE_IS_FRAGMENT != 0 => fragment.start,
            None => previous_end.ok_or(MediaError::UnknownFormat)?,
        };
        let _description = header.take(0x2, 4)?;
        let _duration = header.take(0x8, 4)?;
        let sample_size = header.take(0x10, 4)?.unwrap_or(track.default_sample_size);

        plan.erase_others(part, &NEEDED_BOXES)?;
        previous_end = Some(keep_runs(part, base, sample_size, plan)?);
    }
    Ok(())
}

/// Keeps the samples that a `traf` box lists, and returns the end of the last run.
fn keep_runs(track: Part<'_>, base: usize, sample_size: usize, plan: &mut Plan) -> Result<usize> {
    let mut end = base;
    for run in track.children()?.into_iter().filter(|part| part.kind == *b"trun") {
        let mut fields = Fields::new(run)?;
        let count = take_number(&mut fields.rest, 4)?;
        let start = match fields.take(0x1, 4)? {
            Some(offset) => base.saturating_add_signed((offset as u32).cast_signed() as isize),
            None => end,
        };
        let _first_flags = fields.take(0x4, 4)?;

        let length = fields.sum_of_sizes(count)?.unwrap_or(count.saturating_mul(sample_size));
        end = plan.keep(start, length)?;
    }
    Ok(end)
}

/// The content of a box whose flags tell which fields it has.
struct Fields<'a> {
    flags: usize,
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    fn new(part: Part<'a>) -> Result<Self> {
        let mut rest = part.content;
        let _version = take(&mut rest, 1)?;
        Ok(Self { flags: take_number(&mut rest, 3)?, rest })
    }

    /// Removes the next field, which exists only if `flag` is set.
    fn take(&mut self, flag: usize, width: usize) -> Result<Option<usize>> {
        (self.flags & flag != 0).then(|| take_number(&mut self.rest, width)).transpose()
    }

    /// Adds up the sizes in the entries of a run, or returns `None` if they have no sizes.
    fn sum_of_sizes(&mut self, count: usize) -> Result<Option<usize>> {
        let mut sum = 0_usize;
        for _ in 0..count {
            let _duration = self.take(0x100, 4)?;
            let Some(size) = self.take(0x200, 4)? else { return Ok(None) };
            let _flags = self.take(0x400, 4)?;
            let _time_offset = self.take(0x800, 4)?;
            sum = sum.saturating_add(size);
        }
        Ok(Some(sum))
    }
}
