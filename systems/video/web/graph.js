// Draws the graphs of the player's quality, buffer, and download rate over the last 30 seconds.
//
// Defines nothing for other files. Uses `player` from `player.js`, `formatBitrate` from
// `common.js`, and `$` from `shared.js`.

const SAMPLE_INTERVAL_MS = 500;
const SAMPLE_COUNT = 60;
const RATE_WINDOW_MS = 2000;

// The browser's timings of recently downloaded segments, except those that came from its cache.
let segmentDownloads = [];

new PerformanceObserver((list) => {
  for (const entry of list.getEntries()) {
    if (entry.name.endsWith(".m4s") && entry.transferSize > 0) segmentDownloads.push(entry);
  }
}).observe({ type: "resource" });

// Returns the number in a name such as 720p, which is the shorter side of the picture.
function measureResolution() {
  return Math.min(player.videoWidth, player.videoHeight);
}

// Returns how many seconds are buffered ahead of the current position.
function measureBuffer() {
  const { buffered, currentTime } = player;

  let end = currentTime;
  for (let range = 0; range < buffered.length; range++) {
    if (buffered.start(range) <= currentTime) end = Math.max(end, buffered.end(range));
  }
  return end - currentTime;
}

// Returns the download rate during the last `RATE_WINDOW_MS`, in kbit/s.
function measureDownloadRate() {
  const windowStart = performance.now() - RATE_WINDOW_MS;
  segmentDownloads = segmentDownloads.filter((download) => download.responseEnd > windowStart);

  let bytes = 0;
  for (const { responseEnd, duration, encodedBodySize } of segmentDownloads) {
    // If a download began before the window, count only the part that falls into the window.
    const fractionInWindow = Math.min(1, (responseEnd - windowStart) / duration);
    bytes += encodedBodySize * fractionInWindow;
  }

  // One bit per millisecond is one kbit per second.
  return (bytes * 8) / RATE_WINDOW_MS;
}

// A graph's y-axis ends at `minScale`, or at the highest sample if that is higher.
function createGraph(figure, { measure, format, minScale }) {
  const svg = figure.querySelector("svg");
  svg.setAttribute("viewBox", `0 -4 ${SAMPLE_COUNT - 1} 104`);
  svg.setAttribute("preserveAspectRatio", "none");

  return { figure, measure, format, minScale, samples: [] };
}

function updateGraph({ figure, measure, format, minScale, samples }) {
  samples.push(measure());
  if (samples.length > SAMPLE_COUNT) samples.shift();

  figure.querySelector("path").setAttribute("d", buildAreaPath(samples, minScale));
  figure.querySelector("b").textContent = format(samples.at(-1));
}

// Returns the SVG path of the area under the samples, with the newest sample at the right edge. The
// graph goes from y = 0 at the top to y = 100. The path is closed outside the visible box, so that
// its outline does not show along the right and bottom edges.
function buildAreaPath(samples, minScale) {
  const scale = Math.max(minScale, ...samples);
  const firstX = SAMPLE_COUNT - samples.length;
  const lines = samples.map(
    (sample, index) => `L${firstX + index},${100 - (100 * sample) / scale}`,
  );
  return `M${firstX - 1},110 ${lines.join(" ")} h2 V110 Z`;
}

const [qualityFigure, bufferFigure, rateFigure] = $("graphs").children;
const graphs = [
  createGraph(qualityFigure, {
    measure: measureResolution,
    format: (pixels) => `${pixels}p`,
    minScale: 720,
  }),
  createGraph(bufferFigure, {
    measure: measureBuffer,
    format: (seconds) => `${seconds.toFixed(1)} s`,
    minScale: 10,
  }),
  createGraph(rateFigure, { measure: measureDownloadRate, format: formatBitrate, minScale: 250 }),
];

setInterval(() => {
  if (player) graphs.forEach(updateGraph);
}, SAMPLE_INTERVAL_MS);
