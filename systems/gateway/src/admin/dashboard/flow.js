// Draws the requests as dots: from the left, through the arch, and to an upstream. Refused requests
// bounce off the arch. If there are more than MOST per second, a dot stands for several requests.
const MOST = 90;
const dots = [];
const shine = {};
let hits = 0;

function place(width, height, count) {
  const radius = Math.min(height * 0.36, Math.max(width - 150, 0) * 0.24);
  const arch = {
    x: Math.min(width * 0.4, (width - 150) * 0.55),
    y: height * 0.74,
    radius,
    inner: radius * 0.64,
  };
  const gap = Math.min(88, (height - 40) / Math.max(count, 1));
  const first = height / 2 - (gap * (count - 1)) / 2;
  return {
    arch,
    ends: Array.from({ length: count }, (_, i) => ({ x: width - 150, y: first + gap * i })),
    left: 8,
  };
}

const mix = (a, b, t) => a + (b - a) * t;
function along([a, b, c, d], t) {
  const u = 1 - t;
  const w = [u * u * u, 3 * u * u * t, 3 * u * t * t, t * t * t];
  return [0, 1].map((k) => a[k] * w[0] + b[k] * w[1] + c[k] * w[2] + d[k] * w[3]);
}

// The two curves of a dot: to the arch, and from the arch to its end.
function way({ kind, index, lane }, { arch, ends, left }) {
  const denied = kind === "denied";
  const from = [left, mix(arch.y - arch.radius * 1.5, arch.y + 10, lane)];
  const gate = denied
    ? [arch.x - arch.radius - 4, mix(arch.y - arch.radius * 0.5, arch.y - 8, lane)]
    : [arch.x, mix(arch.y - arch.inner * 0.62, arch.y - 8, lane)];
  const half = (gate[0] - left) / 2;
  const first = [from, [left + half, from[1]], [gate[0] - half, gate[1]], gate];
  if (denied)
    return [
      first,
      [
        gate,
        [gate[0] - 30, gate[1] - 26],
        [gate[0] - 62, gate[1] + 10],
        [gate[0] - 84 - lane * 40, arch.y + 34],
      ],
    ];
  // The dot's upstream may have been removed. Fall back to the first upstream, or to the arch if
  // none is left.
  const end = ends[index] ?? ends[0] ?? arch;
  const reach = (end.x - arch.x) / 2;
  return [first, [gate, [arch.x + reach, gate[1]], [end.x - reach, end.y], [end.x - 14, end.y]]];
}

function send(kind, index, failed) {
  const [lane, pace, size] = [Math.random(), 0.85 + Math.random() * 0.3, 1.9 + Math.random() * 1.1];
  dots.push({ kind, index, failed, lane, pace, size, age: 0 });
}

function emit(sample, passed) {
  const share = Math.min(1, MOST / (sample.allowed + sample.denied)) * passed;
  for (let due = sample.denied * share; Math.random() < due; due--) send("denied");
  sample.ends.forEach(({ rate, failed }, i) => {
    for (let due = rate * share; Math.random() < due; due--)
      send("passed", i, Math.random() < failed / rate);
  });
}

function stones(pen, { x, y, radius, inner }) {
  const count = 9;
  const angle = Math.PI / count;
  for (let i = 0; i < count; i++) {
    const key = i === (count - 1) / 2;
    const outer = key ? radius * 1.09 : radius;
    const heat = i < 4 ? hits * (1 - i / 5) : 0;
    pen.beginPath();
    pen.arc(x, y, (outer + inner) / 2, Math.PI + (i + 0.05) * angle, Math.PI + (i + 0.95) * angle);
    pen.strokeStyle = `color-mix(in srgb, ${tint.deny} ${Math.round(heat * 60)}%, color-mix(in srgb, ${tint.ink} ${key ? 30 : 14}%, ${tint.stone}))`;
    pen.lineWidth = outer - inner;
    pen.stroke();
  }
  pen.fillStyle = sheer(tint.ink, 0.14);
  pen.fillRect(x - radius, y + 2, radius - inner, 12);
  pen.fillRect(x + inner, y + 2, radius - inner, 12);
  pen.fillStyle = tint.edge;
  pen.fillRect(8, y + 16, x * 2 - 16, 1);
}

function flow(canvas, sample, passed, still) {
  const { pen, width, height } = fit(canvas);
  const spot = place(width, height, sample.ends.length);
  hits *= 0.97 ** (passed * 60);
  sample.ends.forEach((upstream, i) => {
    const end = spot.ends[i];
    const color = tint[hueOf(upstream)];
    const reach = (end.x - spot.arch.x) / 2;
    const from = spot.arch.y - spot.arch.inner * 0.34;
    pen.beginPath();
    pen.moveTo(spot.arch.x, from);
    pen.bezierCurveTo(spot.arch.x + reach, from, end.x - reach, end.y, end.x - 14, end.y);
    pen.strokeStyle = sheer(color, 0.2);
    pen.lineWidth = 1.5 + Math.min(7, upstream.rate / 14);
    pen.setLineDash(takes(upstream) ? [] : [4, 6]);
    pen.stroke();
    pen.setLineDash([]);
  });
  if (!still) emit(sample, passed);
  for (const dot of dots) {
    dot.age += passed * dot.pace * 0.95;
    const late = dot.age > 1;
    const [first, second] = way(dot, spot);
    const at = late ? along(second, Math.min(dot.age - 1, 1)) : along(first, dot.age);
    if (dot.kind === "denied" && late && !dot.hit) {
      dot.hit = true;
      hits = Math.min(1, hits + 0.22);
    }
    const color =
      dot.kind === "denied"
        ? late
          ? tint.deny
          : tint.faint
        : dot.failed && dot.age > 1.6
          ? tint.fail
          : late
            ? tint.pass
            : tint.faint;
    pen.globalAlpha =
      dot.kind === "denied" && late ? Math.max(0, 2 - dot.age) : Math.min(1, dot.age * 5);
    pen.fillStyle = color;
    pen.beginPath();
    pen.arc(at[0], at[1], dot.size, 0, 7);
    pen.fill();
    if (dot.age >= 2 && dot.kind === "passed")
      shine[dot.index] = { heat: 1, color: dot.failed ? tint.fail : tint.pass };
  }
  pen.globalAlpha = 1;
  for (let i = dots.length - 1; i >= 0; i--) if (dots[i].age >= 2) dots.splice(i, 1);
  stones(pen, spot.arch);
  pen.textBaseline = "middle";
  pen.textAlign = "left";
  sample.ends.forEach((upstream, i) => {
    const { x, y } = spot.ends[i];
    const color = tint[hueOf(upstream)];
    const glow = shine[i];
    const size = 9 + Math.min(11, Math.sqrt(upstream.in_flight) * 2.4);
    if (glow) {
      glow.heat *= 0.9 ** (passed * 60);
      pen.beginPath();
      pen.arc(x, y, size + 9 * (1 - glow.heat), 0, 7);
      pen.strokeStyle = sheer(glow.color, glow.heat * 0.6);
      pen.lineWidth = 2;
      pen.stroke();
    }
    pen.beginPath();
    pen.arc(x, y, size, 0, 7);
    pen.fillStyle = sheer(color, 0.22);
    pen.fill();
    pen.beginPath();
    pen.arc(x, y, 5, 0, 7);
    pen.fillStyle = color;
    pen.fill();
    pen.fillStyle = tint.ink;
    pen.font = "600 13px Inter, system-ui, sans-serif";
    pen.fillText(upstream.id, x + 30, y - 8, 116);
    pen.fillStyle = tint.soft;
    pen.font = "12px Inter, system-ui, sans-serif";
    pen.fillText(
      `${show(upstream.rate)}/s · ${upstream.share ?? upstream.state}`,
      x + 30,
      y + 9,
      116,
    );
  });
}
