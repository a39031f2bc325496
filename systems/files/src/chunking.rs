//! Content-defined chunking with `FastCDC`. Chunk boundaries depend on the content instead of fixed
//! offsets, so inserting a byte changes the chunk around it, but not all later chunks.

use fastcdc::v2020::{FastCDC, Normalization, get_gear_with_seed, select_masks};
use serde_json::{Value, json};

use crate::error::{Error, Result};

const MIN_CHUNK: usize = 1 << 20;
const AVERAGE_CHUNK: usize = 4 << 20;

/// The maximum size of a chunk. Chunks are transferred and cached whole, so this bounds the memory
/// of each transfer.
pub(crate) const MAX_CHUNK: usize = 8_000_000;

/// The maximum number of chunks in a file, which allows about 100 GB with chunks of average size. A
/// list of this many hashes still fits into the 2 MB limit for a JSON body.
const MAX_CHUNKS: usize = 25_000;

/// Returns the size of the first chunk in `bytes`. Pass either the whole rest of the file, or the
/// next [`MAX_CHUNK`] bytes of it.
pub(crate) fn first_chunk(bytes: &[u8]) -> usize {
    FastCDC::new(bytes, MIN_CHUNK, AVERAGE_CHUNK, MAX_CHUNK).cut(0, bytes.len()).1
}

pub(crate) fn check_count(chunks: usize) -> Result<()> {
    if chunks > MAX_CHUNKS {
        return Err(Error::TooLarge {
            field: "chunks",
            limit: MAX_CHUNKS,
            unit: "chunks per file",
        });
    }
    Ok(())
}

/// Returns the constants that the web page's script needs to find the same chunk boundaries as the
/// server. Each 64-bit number is split into two 32-bit halves for JavaScript.
pub(crate) fn constants() -> Value {
    let halves = |number: u64| [(number >> 32) as u32, number as u32];
    let (strict, loose) = select_masks(AVERAGE_CHUNK, Normalization::Level1);
    let gear: Vec<_> = get_gear_with_seed(0).0.iter().copied().flat_map(halves).collect();

    json!({
        "min": MIN_CHUNK, "average": AVERAGE_CHUNK, "max": MAX_CHUNK,
        "strict": halves(strict), "loose": halves(loose), "gear": gear,
    })
}
