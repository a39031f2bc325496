// Animates the requests as dots that fly from the left, through the arch, and on to a target. A
// target is an upstream, or a group of upstreams if there are many. Refused requests bounce off the
// arch. The dots are generated at random from the current rates, so they are not actual requests.
//
// Defines: `drawRequestFlow`.
// Uses: `sum`, `interpolate`, `isHealthy`, `colorNameOf`, and `formatNumber` from page.js;
// `FONT_FAMILY`, `palette`, `mixColors`, `withOpacity`, `prepareCanvas`, and `fillCircle` from
// paint.js.

// Above this request rate, each dot stands for several requests.
const MAX_DOTS_PER_SECOND = 90;

// A dot follows two curves. Its `progress` is 0 at the left edge, 1 at the arch, and 2 at the end.
const PROGRESS_AT_ARCH = 1;
const PROGRESS_AT_END = 2;
const PROGRESS_PER_SECOND = 0.95;
// The dot of a failed request turns red at this point, shortly before it reaches its target.
const PROGRESS_AT_FAILURE = 1.6;

const FLOW_MARGIN = 8;
// The room at the right edge for the targets' labels.
const TARGET_COLUMN_WIDTH = 150;
// Dots and links end this far before the center of their target.
const TARGET_CLEARANCE = 14;
const STONE_COUNT = 9;

let dots = [];
// The ring that spreads from a target after a dot has arrived there, by the target's index.
const ripples = {};
// How strongly the arch glows from the refused requests that have hit it, from 0 to 1.
let archHeat = 0;

// Shrinks a value by `factorPerFrame` for each 60th of a second, whatever the real frame rate is.
const decay = (value, factorPerFrame, seconds) => value * factorPerFrame ** (seconds * 60);

// Returns the center and the radii of the arch, and the position of each target.
function layOutFlow(width, height, targetCount) {
  const targetX = width - TARGET_COLUMN_WIDTH;
  const radius = Math.min(height * 0.36, Math.max(targetX, 0) * 0.24);
  const arch = {
    x: Math.min(width * 0.4, targetX * 0.55),
    y: height * 0.74,
    radius,
    innerRadius: radius * 0.64,
  };

  const spacing = Math.min(88, (height - 40) / Math.max(targetCount, 1));
  const firstY = height / 2 - (spacing * (targetCount - 1)) / 2;
  const targetPositions = Array.from({ length: targetCount }, (_, index) => ({
    x: targetX,
    y: firstY + spacing * index,
  }));
  return { arch, targetPositions };
}

// Returns the point at `t`, from 0 to 1, on a cubic Bézier curve. In this file, a curve is an array
// of its start, its two control points, and its end.
function pointOnCurve(curve, t) {
  const u = 1 - t;
  const weights = [u * u * u, 3 * u * u * t, 3 * u * t * t, t * t * t];
  return {
    x: sum(curve.map((point, index) => point.x * weights[index])),
    y: sum(curve.map((point, index) => point.y * weights[index])),
  };
}

// Returns the point at which a dot hits the outside of the arch, or passes through its opening.
function contactPointOnArch({ isDenied, lane }, arch) {
  if (isDenied) {
    const y = interpolate(arch.y - arch.radius * 0.5, arch.y - 8, lane);
    return { x: arch.x - arch.radius - 4, y };
  }
  return { x: arch.x, y: interpolate(arch.y - arch.innerRadius * 0.62, arch.y - 8, lane) };
}

function curveToArch(contact, lane, arch) {
  const start = { x: FLOW_MARGIN, y: interpolate(arch.y - arch.radius * 1.5, arch.y + 10, lane) };
  const halfway = (contact.x - start.x) / 2;
  return [
    start,
    { x: start.x + halfway, y: start.y },
    { x: contact.x - halfway, y: contact.y },
    contact,
  ];
}

// Returns the curve on which a refused request bounces back and falls to the ground.
function curveToGround(contact, lane, arch) {
  return [
    contact,
    { x: contact.x - 30, y: contact.y - 26 },
    { x: contact.x - 62, y: contact.y + 10 },
    { x: contact.x - 84 - lane * 40, y: arch.y + 34 },
  ];
}

function curveToTarget(start, target) {
  const halfway = (target.x - start.x) / 2;
  return [
    start,
    { x: start.x + halfway, y: start.y },
    { x: target.x - halfway, y: target.y },
    { x: target.x - TARGET_CLEARANCE, y: target.y },
  ];
}

const hasReachedArch = (dot) => dot.progress > PROGRESS_AT_ARCH;

function positionOfDot(dot, { arch, targetPositions }) {
  const contact = contactPointOnArch(dot, arch);
  if (!hasReachedArch(dot)) return pointOnCurve(curveToArch(contact, dot.lane, arch), dot.progress);

  const t = Math.min(dot.progress - PROGRESS_AT_ARCH, 1);
  if (dot.isDenied) return pointOnCurve(curveToGround(contact, dot.lane, arch), t);

  // The dot's target may have been removed. Fall back to the first target, or to the arch if none
  // is left.
  const target = targetPositions[dot.targetIndex] ?? targetPositions[0] ?? arch;
  return pointOnCurve(curveToTarget(contact, target), t);
}

function colorOfDot(dot) {
  if (!hasReachedArch(dot)) return palette.faint;
  if (dot.isDenied) return palette.deny;
  if (dot.hasFailed && dot.progress > PROGRESS_AT_FAILURE) return palette.fail;
  return palette.pass;
}

// All dots fade in at the left edge, and refused ones fade out as they fall.
function opacityOfDot(dot) {
  if (dot.isDenied && hasReachedArch(dot)) return Math.max(0, PROGRESS_AT_END - dot.progress);
  return Math.min(1, dot.progress * 5);
}

function addRequestDot(outcome) {
  dots.push({
    ...outcome,
    // The height at which the dot flies, from 0 for the highest to 1 for the lowest.
    lane: Math.random(),
    speed: 0.85 + Math.random() * 0.3,
    radius: 1.9 + Math.random() * 1.1,
    progress: 0,
  });
}

// Calls `action` a random number of times, which is `average` rounded up or down. For example, an
// average of 2.3 makes two calls, and a third with a probability of 30%.
function repeatOnAverage(average, action) {
  let remaining = average;
  while (Math.random() < remaining) {
    action();
    remaining--;
  }
}

// Adds the dots for the requests that arrive within `seconds` at the sample's rates.
function spawnRequestDots(sample, seconds) {
  const dotsPerRequest = Math.min(1, MAX_DOTS_PER_SECOND / (sample.allowed + sample.denied));
  const dotCountFor = (rate) => rate * dotsPerRequest * seconds;

  repeatOnAverage(dotCountFor(sample.denied), () => addRequestDot({ isDenied: true }));
  for (const [targetIndex, { rate, failed }] of sample.targets.entries()) {
    repeatOnAverage(dotCountFor(rate), () => {
      addRequestDot({ targetIndex, hasFailed: Math.random() < failed / rate });
    });
  }
}

// Moves a dot forward. A refused dot heats the arch when it hits it, and any other dot starts a
// ripple when it arrives at its target.
function advanceRequestDot(dot, seconds) {
  const hadReachedArch = hasReachedArch(dot);
  dot.progress += seconds * dot.speed * PROGRESS_PER_SECOND;

  if (dot.isDenied) {
    if (!hadReachedArch && hasReachedArch(dot)) archHeat = Math.min(1, archHeat + 0.22);
  } else if (dot.progress >= PROGRESS_AT_END) {
    ripples[dot.targetIndex] = { strength: 1, color: dot.hasFailed ? palette.fail : palette.pass };
  }
}

function animateRequestDots(context, layout, seconds) {
  for (const dot of dots) {
    advanceRequestDot(dot, seconds);
    const { x, y } = positionOfDot(dot, layout);
    context.globalAlpha = opacityOfDot(dot);
    fillCircle(context, x, y, dot.radius, colorOfDot(dot));
  }
  context.globalAlpha = 1;

  dots = dots.filter((dot) => dot.progress < PROGRESS_AT_END);
}

// Draws the line from the arch to a target. The line grows wider with the target's request rate,
// and is dashed unless the target is healthy.
function drawLineToTarget(context, arch, target, position) {
  const start = { x: arch.x, y: arch.y - arch.innerRadius * 0.34 };
  const [, control1, control2, end] = curveToTarget(start, position);

  context.beginPath();
  context.moveTo(start.x, start.y);
  context.bezierCurveTo(control1.x, control1.y, control2.x, control2.y, end.x, end.y);
  context.strokeStyle = withOpacity(palette[colorNameOf(target)], 0.2);
  context.lineWidth = 1.5 + Math.min(7, target.rate / 14);
  context.setLineDash(isHealthy(target) ? [] : [4, 6]);
  context.stroke();
  context.setLineDash([]);
}

// Draws one stone of the arch, counted from the left. Refused requests hit the left side, so only
// the stones left of the keystone glow, and the lowest one glows most.
function drawStone(context, { x, y, radius, innerRadius }, index) {
  const keystoneIndex = (STONE_COUNT - 1) / 2;
  const isKeystone = index === keystoneIndex;
  const heat = index < keystoneIndex ? archHeat * (1 - index / (keystoneIndex + 1)) : 0;
  const coldColor = mixColors(palette.ink, isKeystone ? 0.3 : 0.14, palette.stone);

  // The stone is a thick arc, which is shortened at both ends to leave a joint.
  const outerRadius = isKeystone ? radius * 1.09 : radius;
  const anglePerStone = Math.PI / STONE_COUNT;
  const startAngle = Math.PI + (index + 0.05) * anglePerStone;
  const endAngle = Math.PI + (index + 0.95) * anglePerStone;

  context.beginPath();
  context.arc(x, y, (outerRadius + innerRadius) / 2, startAngle, endAngle);
  context.strokeStyle = mixColors(palette.deny, heat * 0.6, coldColor);
  context.lineWidth = outerRadius - innerRadius;
  context.stroke();
}

// Draws the stones of the arch, the two piers below them, and the ground.
function drawArch(context, arch) {
  for (let index = 0; index < STONE_COUNT; index++) drawStone(context, arch, index);

  const { x, y, radius, innerRadius } = arch;
  const pierWidth = radius - innerRadius;
  context.fillStyle = withOpacity(palette.ink, 0.14);
  context.fillRect(x - radius, y + 2, pierWidth, 12);
  context.fillRect(x + innerRadius, y + 2, pierWidth, 12);

  context.fillStyle = palette.edge;
  context.fillRect(FLOW_MARGIN, y + 16, 2 * (x - FLOW_MARGIN), 1);
}

// Draws a ring that widens as it fades.
function animateRipple(context, ripple, { x, y }, startRadius, seconds) {
  ripple.strength = decay(ripple.strength, 0.9, seconds);

  context.beginPath();
  context.arc(x, y, startRadius + 9 * (1 - ripple.strength), 0, 2 * Math.PI);
  context.strokeStyle = withOpacity(ripple.color, ripple.strength * 0.6);
  context.lineWidth = 2;
  context.stroke();
}

function drawTargetLabel(context, target, { x, y }) {
  const left = x + 30;
  const maxWidth = 116;
  context.textBaseline = "middle";
  context.textAlign = "left";

  context.fillStyle = palette.ink;
  context.font = `600 13px ${FONT_FAMILY}`;
  context.fillText(target.id, left, y - 8, maxWidth);

  // A group shows how many of its members are healthy, and a single upstream shows its state.
  const status = target.healthyOfTotal ?? target.state;
  context.fillStyle = palette.soft;
  context.font = `12px ${FONT_FAMILY}`;
  context.fillText(`${formatNumber(target.rate)}/s · ${status}`, left, y + 9, maxWidth);
}

// Draws a target as a dot inside a halo, which grows with the number of requests in flight.
function drawTarget(context, target, position, ripple, seconds) {
  const color = palette[colorNameOf(target)];
  const haloRadius = 9 + Math.min(11, Math.sqrt(target.in_flight) * 2.4);

  if (ripple) animateRipple(context, ripple, position, haloRadius, seconds);
  fillCircle(context, position.x, position.y, haloRadius, withOpacity(color, 0.22));
  fillCircle(context, position.x, position.y, 5, color);
  drawTargetLabel(context, target, position);
}

// Advances the animation by `seconds`, and draws one frame of it.
function drawRequestFlow(canvas, sample, seconds, { withDots }) {
  const { context, width, height } = prepareCanvas(canvas);
  const layout = layOutFlow(width, height, sample.targets.length);
  const { arch, targetPositions } = layout;
  archHeat = decay(archHeat, 0.97, seconds);

  for (const [index, target] of sample.targets.entries()) {
    drawLineToTarget(context, arch, target, targetPositions[index]);
  }

  if (withDots) spawnRequestDots(sample, seconds);
  animateRequestDots(context, layout, seconds);
  drawArch(context, arch);

  for (const [index, target] of sample.targets.entries()) {
    drawTarget(context, target, targetPositions[index], ripples[index], seconds);
  }
}
