// Splits a file into chunks at the same boundaries as the server does. A file therefore has the
// same chunks whether it comes from this page or from a WebDAV client.
//
// Defines `splitIntoChunks`. Uses `CHUNKING`, the constants that the server puts before this file.

// FastCDC's table of one 64-bit number for each byte value, as pairs of a high and a low half.
const GEAR = Int32Array.from(CHUNKING.gear);

// Returns the size of the first chunk, using FastCDC: a chunk ends where the masked bits of a
// rolling hash are all zero. JavaScript's bit operators have only 32 bits, so the 64-bit hash and
// its masks are kept as two halves.
function firstChunkSize(bytes) {
  // The server's implementation reads two bytes at a time, so it never looks at an odd last byte.
  const end = bytes.length & ~1;
  const averageSize = CHUNKING.average;
  let [maskHigh, maskLow] = CHUNKING.strict;
  let high = 0;
  let low = 0;

  for (let index = CHUNKING.min; index < end; index++) {
    // From the average size on, use a mask with fewer bits, which makes a boundary more likely.
    if (index === averageSize) [maskHigh, maskLow] = CHUNKING.loose;

    // Compute `hash = (hash << 1) + gear[byte]`, and carry from the low half into the high half.
    const gearIndex = 2 * bytes[index];
    const lowSum = ((low << 1) >>> 0) + (GEAR[gearIndex + 1] >>> 0);
    const carry = lowSum > 0xffffffff ? 1 : 0;
    high = (((high << 1) | (low >>> 31)) + GEAR[gearIndex] + carry) | 0;
    low = lowSum | 0;

    if (((high & maskHigh) | (low & maskLow)) === 0) return index;
  }
  return bytes.length;
}

// Yields the `hash` and the `content` of each chunk. The content is a slice of the file, so it
// takes no memory until it is read for the upload.
async function* splitIntoChunks(file) {
  let start = 0;
  while (start < file.size) {
    const bytes = new Uint8Array(await file.slice(start, start + CHUNKING.max).arrayBuffer());
    const size = firstChunkSize(bytes);
    const hash = await sha256Hex(bytes.subarray(0, size));

    yield { hash, content: file.slice(start, start + size) };
    start += size;
  }
}

async function sha256Hex(bytes) {
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", bytes));
  return Array.from(digest, (byte) => byte.toString(16).padStart(2, "0")).join("");
}
