//! The Exif fields that are kept. Phones store a photo as the sensor saw it, so without the
//! orientation, a portrait would lie on its side. Cameras that are set to Adobe RGB embed no color
//! profile, and name their colors only here.

use bytes::Bytes;

const ORIENTATION: u16 = 0x0112;
const WHITE_POINT: u16 = 0x013e;
const PRIMARIES: u16 = 0x013f;
const COEFFICIENTS: u16 = 0x0211;
const PHOTO_DIRECTORY: u16 = 0x8769;
const COLOR_SPACE: u16 = 0xa001;
const INTEROPERABILITY_DIRECTORY: u16 = 0xa005;
const GAMMA: u16 = 0xa500;
const INTEROPERABILITY_INDEX: u16 = 0x0001;

/// The values of [`COLOR_SPACE`] for sRGB, which viewers assume anyway, and for "uncalibrated".
const UNNAMED_SPACES: [u32; 2] = [1, 0xffff];

/// The value of [`INTEROPERABILITY_INDEX`] that names Adobe RGB.
const ADOBE_RGB: &[u8] = b"R03\0";

const TEXT: u16 = 2;
const SHORT: u16 = 3;
const LONG: u16 = 4;
const RATIONAL: u16 = 5;

/// The size of a field in a directory: its tag, type, count, and value.
const FIELD_SIZE: usize = 12;

/// A field, whose value is in big-endian order.
struct Field {
    tag: u16,
    kind: u16,
    count: u32,
    value: Vec<u8>,
}

/// Returns new Exif data that has only the orientation and the colors of `exif`, or `None` if they
/// are the usual ones. Viewers ignore fields that are damaged, so those are left out, too.
pub(super) fn for_viewers(exif: &[u8]) -> Option<Bytes> {
    let exif = exif.trim_prefix(b"Exif\0\0");
    let reader = Reader { exif, is_big_endian: exif.starts_with(b"MM") };
    let main = reader.long(4)? as usize;

    let orientation = reader.number(main, ORIENTATION).filter(|value| (2..=8).contains(value));
    let mut directories = reader.colors(main).unwrap_or_default();
    directories[0].extend(orientation.map(|value| Field::short(ORIENTATION, value)));

    let count = directories.iter().rposition(|fields| !fields.is_empty())? + 1;
    let pointers = [PHOTO_DIRECTORY, INTEROPERABILITY_DIRECTORY].into_iter().take(count - 1);
    let pointers = pointers.map(Some).chain([None]);

    let mut written = b"MM\0\x2a\0\0\0\x08".to_vec();
    for (fields, pointer) in directories.into_iter().zip(pointers) {
        write_directory(&mut written, fields, pointer);
    }
    Some(written.into())
}

impl Field {
    fn short(tag: u16, value: u32) -> Self {
        Self { tag, kind: SHORT, count: 1, value: (value as u16).to_be_bytes().into() }
    }
}

/// Appends a directory and its long values. The field `pointer` leads to what is appended next.
fn write_directory(exif: &mut Vec<u8>, mut fields: Vec<Field>, pointer: Option<u16>) {
    let count = fields.len() + usize::from(pointer.is_some());
    let values_start = exif.len() + 2 + count * FIELD_SIZE + 4;

    if let Some(tag) = pointer {
        let lengths = fields.iter().map(|field| field.value.len()).filter(|length| *length > 4);
        let end = (values_start + lengths.sum::<usize>()) as u32;
        fields.push(Field { tag, kind: LONG, count: 1, value: end.to_be_bytes().into() });
    }
    fields.sort_by_key(|field| field.tag);

    let mut values = Vec::new();
    exif.extend((count as u16).to_be_bytes());
    for Field { tag, kind, count, mut value } in fields {
        if value.len() > 4 {
            let offset = (values_start + values.len()) as u32;
            values.append(&mut value);
            value.extend(offset.to_be_bytes());
        }
        value.resize(4, 0);

        exif.extend([tag.to_be_bytes(), kind.to_be_bytes()].as_flattened());
        exif.extend(count.to_be_bytes());
        exif.extend(value);
    }

    let next_directory = [0; 4];
    exif.extend(next_directory);
    exif.extend(values);
}

struct Reader<'a> {
    exif: &'a [u8],
    is_big_endian: bool,
}

impl Reader<'_> {
    /// Returns the fields for the colors in the main, the photo, and the interoperability
    /// directory, or `None` if they name no colors. No other directory is opened, so a cycle of
    /// pointers costs nothing.
    fn colors(&self, main: usize) -> Option<[Vec<Field>; 3]> {
        let directory = |parent, tag| Some(self.long(self.field(parent?, tag)? + 8)? as usize);
        let photo = directory(Some(main), PHOTO_DIRECTORY);
        let interoperability = directory(photo, INTEROPERABILITY_DIRECTORY);

        let index = interoperability
            .and_then(|directory| self.field(directory, INTEROPERABILITY_INDEX))
            .filter(|field| self.exif.get(field + 8..field + FIELD_SIZE) == Some(ADOBE_RGB))
            .map(|_| Field {
                tag: INTEROPERABILITY_INDEX,
                kind: TEXT,
                count: 4,
                value: ADOBE_RGB.into(),
            });
        let space = photo.and_then(|photo| self.number(photo, COLOR_SPACE));
        let space = space.filter(|space| *space <= 0xffff);
        let gamma = photo.and_then(|photo| self.rationals(photo, GAMMA, 1));
        let primaries = self.rationals(main, PRIMARIES, 6);

        let is_named = space.is_some_and(|space| !UNNAMED_SPACES.contains(&space));
        if !is_named && index.is_none() && gamma.is_none() && primaries.is_none() {
            return None;
        }

        let white_point = self.rationals(main, WHITE_POINT, 2);
        let coefficients = self.rationals(main, COEFFICIENTS, 3);
        let space = space.map(|space| Field::short(COLOR_SPACE, space));
        Some([
            [white_point, primaries, coefficients].into_iter().flatten().collect(),
            [space, gamma].into_iter().flatten().collect(),
            index.into_iter().collect(),
        ])
    }

    fn number(&self, directory: usize, tag: u16) -> Option<u32> {
        let field = self.field(directory, tag)?;
        match self.short(field + 2)? {
            LONG => self.long(field + 8),
            _ => self.short(field + 8).map(u32::from),
        }
    }

    fn rationals(&self, directory: usize, tag: u16, count: u32) -> Option<Field> {
        let field = self.field(directory, tag)?;
        if self.short(field + 2)? != RATIONAL || self.long(field + 4)? != count {
            return None;
        }

        let start = self.long(field + 8)? as usize;
        let mut value = Vec::new();
        for index in 0..2 * count as usize {
            value.extend(self.long(start + 4 * index)?.to_be_bytes());
        }
        Some(Field { tag, kind: RATIONAL, count, value })
    }

    /// Returns the offset of the field with this tag.
    fn field(&self, directory: usize, tag: u16) -> Option<usize> {
        let count = usize::from(self.short(directory)?);
        let mut fields = (0..count).map(|index| directory + 2 + index * FIELD_SIZE);
        fields.find(|&field| self.short(field) == Some(tag))
    }

    fn short(&self, offset: usize) -> Option<u16> {
        let bytes = *self.exif.get(offset..)?.first_chunk()?;
        Some(if self.is_big_endian { u16::from_be_bytes(bytes) } else { u16::from_le_bytes(bytes) })
    }

    fn long(&self, offset: usize) -> Option<u32> {
        let bytes = *self.exif.get(offset..)?.first_chunk()?;
        Some(if self.is_big_endian { u32::from_be_bytes(bytes) } else { u32::from_le_bytes(bytes) })
    }
}
