// Draws charts of the last two minutes on canvases. Positions and sizes are in CSS pixels.
//
// Defines: `CHART_SPAN_MS`, `SAMPLE_INTERVAL_MS`, `FONT_FAMILY`, `palette`, `readPalette`,
// `mixColors`, `withOpacity`, `prepareCanvas`, `fillCircle`, `drawChart`, and `drawTimeline`.
// Uses: `interpolate` and `formatNumber` from page.js.

const CHART_SPAN_MS = 120_000;
// This must match `INTERVAL` in dashboard.rs.
const SAMPLE_INTERVAL_MS = 500;
const FONT_FAMILY = "Inter, system-ui, sans-serif";

// The scale of a chart aims at this multiple of the highest value, to leave some room above it.
const SCALE_HEADROOM = 1.12;
// The fraction of the remaining distance to its target that the scale covers in each frame.
const SCALE_EASING = 0.08;

const TIME_LABELS = [
  { text: "2 min ago", ageMs: CHART_SPAN_MS, align: "left" },
  { text: "1 min", ageMs: CHART_SPAN_MS / 2, align: "center" },
  { text: "now", ageMs: 0, align: "right" },
];

const NEUTRAL_COLOR_NAMES = ["ground", "stone", "edge", "ink", "soft", "faint"];
const SIGNAL_COLOR_NAMES = ["pass", "deny", "fail", "drain", "slow"];

// A canvas cannot use CSS variables, so `readPalette` copies the current theme's colors to here.
const palette = {};

function readPalette() {
  const style = getComputedStyle(document.documentElement);
  for (const name of [...NEUTRAL_COLOR_NAMES, ...SIGNAL_COLOR_NAMES]) {
    palette[name] = style.getPropertyValue(`--${name}`).trim();
  }
}

function mixColors(color, fraction, background) {
  return `color-mix(in srgb, ${color} ${Math.round(fraction * 100)}%, ${background})`;
}

const withOpacity = (color, opacity) => mixColors(color, opacity, "transparent");

// Clears a canvas, and matches its resolution to the screen's, so that drawings are sharp. Returns
// the drawing context and the canvas's size, which both use CSS pixels.
function prepareCanvas(canvas) {
  const pixelRatio = window.devicePixelRatio || 1;
  const { width, height } = canvas.getBoundingClientRect();
  const deviceWidth = Math.round(width * pixelRatio);
  const deviceHeight = Math.round(height * pixelRatio);
  if (canvas.width !== deviceWidth || canvas.height !== deviceHeight) {
    canvas.width = deviceWidth;
    canvas.height = deviceHeight;
  }

  const context = canvas.getContext("2d");
  context.setTransform(pixelRatio, 0, 0, pixelRatio, 0, 0);
  context.clearRect(0, 0, width, height);
  return { context, width, height };
}

function fillCircle(context, x, y, radius, color) {
  context.beginPath();
  context.arc(x, y, radius, 0, 2 * Math.PI);
  context.fillStyle = color;
  context.fill();
}

// Starts a path with a smooth curve through the midpoints between data points. Such a curve does
// not overshoot, so rates never look negative.
function beginSmoothPath(context, points) {
  context.beginPath();
  context.moveTo(points[0].x, points[0].y);
  for (let index = 1; index < points.length - 1; index++) {
    const { x, y } = points[index];
    const next = points[index + 1];
    context.quadraticCurveTo(x, y, (x + next.x) / 2, (y + next.y) / 2);
  }
  context.lineTo(points.at(-1).x, points.at(-1).y);
}

function strokeCurve(context, points, color) {
  beginSmoothPath(context, points);
  context.strokeStyle = color;
  context.lineWidth = 1.8;
  context.lineJoin = "round";
  context.stroke();
}

// Fills the area between a curve and `bottom` with a color that fades out toward the bottom.
function fillUnderCurve(context, points, bottom, color, opacity) {
  const top = Math.min(...points.map((point) => point.y));
  const gradient = context.createLinearGradient(0, top, 0, bottom);
  gradient.addColorStop(0, withOpacity(color, opacity));
  gradient.addColorStop(1, withOpacity(color, 0.02));

  beginSmoothPath(context, points);
  context.lineTo(points.at(-1).x, bottom);
  context.lineTo(points[0].x, bottom);
  context.fillStyle = gradient;
  context.fill();
}

const scaleMaxByCanvas = new WeakMap();

// Moves the top of a chart's scale a little toward `target`, and returns the new top. The scale
// changes gradually so that the chart does not jump when a spike appears or scrolls out of view.
function animateAxisMax(canvas, target) {
  const previous = scaleMaxByCanvas.get(canvas) ?? target;
  const scaleMax = interpolate(previous, target, SCALE_EASING);
  scaleMaxByCanvas.set(canvas, scaleMax);
  return scaleMax;
}

// Returns the distance between grid lines. It is 1, 2, or 5 times a power of ten, and large enough
// that at most three steps fit on the scale.
function chooseGridStep(scaleMax) {
  const minStep = scaleMax / 3;
  const powerOfTen = 10 ** Math.floor(Math.log10(minStep));
  return [1, 2, 5, 10].map((factor) => factor * powerOfTen).find((step) => step >= minStep);
}

// Returns the edges of the area in which a chart's curves are drawn, and the functions that convert
// a time and a value to a position in that area.
function layOutPlot({ width, height, hasAxes, now, scaleMax }) {
  const left = hasAxes ? 42 : 4;
  const right = width - 4;
  const top = 8;
  const bottom = height - (hasAxes ? 18 : 3);

  const xOf = (time) => right - ((now - time) / CHART_SPAN_MS) * (right - left);
  // While the scale catches up with a spike, limit the curve to just above the top of the scale.
  const yOf = (value) => bottom - Math.min(value / scaleMax, 1.05) * (bottom - top);
  return { left, right, bottom, scaleMax, xOf, yOf };
}

function drawValueAxis(context, plot, unit) {
  context.strokeStyle = palette.edge;
  context.fillStyle = palette.soft;
  context.textAlign = "right";
  context.textBaseline = "middle";

  const step = chooseGridStep(plot.scaleMax);
  for (let value = 0; value <= plot.scaleMax; value += step) {
    // Center the line on a row of pixels, because it would be blurred between two rows.
    const y = Math.round(plot.yOf(value)) + 0.5;
    context.beginPath();
    context.moveTo(plot.left, y);
    context.lineTo(plot.right, y);
    context.stroke();
    context.fillText(value.toLocaleString("en") + unit, plot.left - 7, y);
  }
}

function drawTimeAxis(context, plot, now, y) {
  context.textBaseline = "alphabetic";
  for (const { text, ageMs, align } of TIME_LABELS) {
    context.textAlign = align;
    context.fillText(text, plot.xOf(now - ageMs), y);
  }
}

function drawCornerLabel(context, plot, text) {
  context.fillStyle = palette.soft;
  context.textAlign = "left";
  context.textBaseline = "top";
  context.fillText(text, plot.left, 0);
}

// Draws one series as a curve, with a dot at its latest value.
function drawSeries(context, plot, samples, { getValue, color, fillOpacity }) {
  const points = samples
    .filter((sample) => getValue(sample) != null)
    .map((sample) => ({ x: plot.xOf(sample.at), y: plot.yOf(getValue(sample)) }));
  if (points.length === 0) return;

  if (points.length >= 2) {
    if (fillOpacity) fillUnderCurve(context, points, plot.bottom, color, fillOpacity);
    strokeCurve(context, points, color);
  }

  const dotRadius = 3;
  const latest = points.at(-1);
  fillCircle(context, Math.min(latest.x, plot.right - dotRadius), latest.y, dotRadius, color);
}

// Draws a line chart whose right edge is the time `now`. Each series has a `getValue` function that
// reads its value from a sample, a `color`, and optionally a `fillOpacity` for the area below it.
// The scale always reaches at least `minPeak`. A chart without axes labels only its peak.
function drawChart(canvas, now, samples, allSeries, options = {}) {
  const { hasAxes = true, minPeak = 10, unit = "" } = options;
  const { context, width, height } = prepareCanvas(canvas);

  const values = allSeries
    .flatMap((series) => samples.map(series.getValue))
    .filter((value) => value != null);
  const peak = Math.max(minPeak, ...values);
  const scaleMax = animateAxisMax(canvas, peak * SCALE_HEADROOM);
  const plot = layOutPlot({ width, height, hasAxes, now, scaleMax });

  context.font = `11px ${FONT_FAMILY}`;
  context.lineWidth = 1;
  if (hasAxes) {
    drawValueAxis(context, plot, unit);
    drawTimeAxis(context, plot, now, height - 3);
  } else if (values.length > 0) {
    drawCornerLabel(context, plot, formatNumber(peak) + unit);
  }

  // The oldest and the newest samples can lie outside the time span, so clip the curves.
  context.save();
  context.beginPath();
  context.rect(plot.left, 0, plot.right - plot.left, plot.bottom + 1);
  context.clip();
  for (const series of allSeries) drawSeries(context, plot, samples, series);
  context.restore();
}

// Draws a bar that shows the color of each sample over time. Consecutive samples of the same color
// become one rectangle, because seams would show between separate ones.
function drawTimeline(canvas, now, samples, colorOf) {
  const { context, width, height } = prepareCanvas(canvas);
  const xOf = (time) => width - ((now - time) / CHART_SPAN_MS) * width;

  const segments = [];
  for (const sample of samples) {
    const color = colorOf(sample);
    if (color !== segments.at(-1)?.color) segments.push({ color, start: sample.at });
  }

  for (const [index, { color, start }] of segments.entries()) {
    const end = segments[index + 1]?.start ?? now + SAMPLE_INTERVAL_MS;
    context.fillStyle = color;
    context.fillRect(xOf(start), 0, xOf(end) - xOf(start), height);
  }
}
