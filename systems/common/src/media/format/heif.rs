//! The `meta` box of a HEIC or AVIF file lists its *items* (ISO/IEC 23008-12).
//!
//! Exif and XMP are items, like the images. The `iinf` box has the type of each item, and the
//! `iloc` box has its offsets in the file. The orientation and the colors are properties of the
//! images, and viewers ignore those in the Exif data.

use std::collections::HashMap;

use super::boxes::{Kind, Part};
use super::iso::{FREE, Plan};
use super::{MediaError, Result, number_at, take, take_number};

const NEEDED_BOXES: [&Kind; 9] =
    [b"hdlr", b"dinf", b"pitm", b"iinf", b"iloc", b"idat", b"iref", b"iprp", b"grpl"];

/// The types of the items that hold metadata: Exif, XMP and other documents, vendors' data, and
/// what has been cleaned before.
const METADATA_ITEMS: [&[u8]; 4] = [b"Exif", b"mime", b"uri ", &FREE];

/// Whether the item with each id holds metadata.
type Items = HashMap<usize, bool>;

pub(super) fn read(meta: Part<'_>, file: Part<'_>, plan: &mut Plan) -> Result<()> {
    let meta = meta.skip(4)?;
    plan.erase_others(meta, &NEEDED_BOXES)?;

    let inline_data = meta.optional(b"idat")?;
    if let Some(data) = inline_data {
        plan.add_data(data)?;
    }

    // An animation needs no items.
    let Some(locations) = meta.optional(b"iloc")? else { return Ok(()) };
    let items = read_types(meta.child(b"iinf")?, plan)?;

    // A picture can be stored as a document, such as a whole JPEG file with its own metadata.
    if let Some(primary) = meta.optional(b"pitm")? {
        let width = if number_at(primary.content, 0, 1)? == 0 { 2 } else { 4 };
        if items.get(&number_at(primary.content, 4, width)?) == Some(&true) {
            return Err(MediaError::UnknownFormat);
        }
    }
    read_locations(locations, &items, [Some(file), inline_data], plan)
}

/// Reads an `iinf` box, and changes the type of each metadata item. Otherwise, readers would try to
/// parse the zeros, and some would reject the whole picture.
fn read_types(types: Part<'_>, plan: &mut Plan) -> Result<Items> {
    let version = number_at(types.content, 0, 1)?;
    let mut items = Items::new();

    for entry in types.skip(if version == 0 { 6 } else { 8 })?.children()? {
        let mut fields = entry.content;
        let id = match take(&mut fields, 4)?[0] {
            2 => take_number(&mut fields, 2)?,
            3 => take_number(&mut fields, 4)?,
            _ => return Err(MediaError::Damaged),
        };
        let _protection = take(&mut fields, 2)?;

        let type_offset = entry.end - fields.len();
        let is_metadata = METADATA_ITEMS.contains(&take(&mut fields, 4)?);
        if is_metadata {
            plan.free(type_offset)?;
        }
        if items.insert(id, is_metadata) == Some(!is_metadata) {
            return Err(MediaError::Damaged);
        }
    }
    Ok(items)
}

/// Reads an `iloc` box. Each item's offsets refer to one of the `sources`.
fn read_locations(
    locations: Part<'_>,
    items: &Items,
    sources: [Option<Part<'_>>; 2],
    plan: &mut Plan,
) -> Result<()> {
    let rest = &mut { locations.content };
    let version = take(rest, 4)?[0];
    let widths = take_number(rest, 2)?;
    let [offset_width, length_width, base_width, index_width] =
        [12, 8, 4, 0].map(|shift| (widths >> shift) & 15);
    let (method_width, index_width) = if version == 0 { (0, 0) } else { (2, index_width) };
    let id_width = if version < 2 { 2 } else { 4 };

    for _ in 0..take_number(rest, id_width)? {
        let is_metadata = items.get(&take_number(rest, id_width)?) == Some(&true);
        let source = sources.get(take_number(rest, method_width)? & 15).copied().flatten();
        let source = source.ok_or(MediaError::Damaged)?.range();
        let _data_reference = take(rest, 2)?;
        let base = source.start.saturating_add(take_number(rest, base_width)?);

        for _ in 0..take_number(rest, 2)? {
            let _index = take(rest, index_width)?;
            let start = base.saturating_add(take_number(rest, offset_width)?);

            // In the standard, a length of 0 means all the rest. But ExifTool writes it for an item
            // that it has emptied, and the pixels follow. If metadata does fill the rest, it is
            // erased because no image refers to it.
            match take_number(rest, length_width)? {
                length if is_metadata => plan.remove(start, length)?,
                0 if start >= source.end => return Err(MediaError::Damaged),
                0 => _ = plan.keep(start, source.end - start)?,
                length => _ = plan.keep(start, length)?,
            }
        }
    }
    Ok(())
}
