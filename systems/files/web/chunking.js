// Cuts a file at the same places as the server, so that the page and WebDAV clients share their chunks.

const GEAR = Int32Array.from(CHUNKING.gear);

// FastCDC. The rolling hash has 64 bits, which are kept as two halves.
function firstChunk(bytes) {
  const end = bytes.length & ~1;
  const average = CHUNKING.average;
  let high = 0;
  let low = 0;
  let [maskHigh, maskLow] = CHUNKING.strict;
  for (let index = CHUNKING.min; index < end; index++) {
    if (index === average) [maskHigh, maskLow] = CHUNKING.loose;
    const gear = 2 * bytes[index];
    const sum = ((low << 1) >>> 0) + (GEAR[gear + 1] >>> 0);
    high = (((high << 1) | (low >>> 31)) + GEAR[gear] + (sum > 0xffffffff)) | 0;
    low = sum | 0;
    if (!((high & maskHigh) | (low & maskLow))) return index;
  }
  return bytes.length;
}

// Yields the hash and the content of each chunk. The content stays on the disk until it is sent.
async function* cut(file) {
  for (let start = 0; start < file.size; ) {
    const bytes = new Uint8Array(await file.slice(start, start + CHUNKING.max).arrayBuffer());
    const size = firstChunk(bytes);
    const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", bytes.subarray(0, size)));
    const hash = Array.from(digest, (byte) => byte.toString(16).padStart(2, "0")).join("");
    yield { hash, content: file.slice(start, (start += size)) };
  }
}
