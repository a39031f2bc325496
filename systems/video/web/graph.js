// Draws quality, buffer, and rate of the last 30 seconds.
const POINTS = 60;
let downloads = [];

new PerformanceObserver((list) => {
  downloads.push(
    ...list.getEntries().filter((entry) => entry.name.endsWith(".m4s") && entry.transferSize > 0),
  );
}).observe({ type: "resource" });

// Returns the kbit/s of the last two seconds.
function rate() {
  const since = performance.now() - 2000;
  downloads = downloads.filter((entry) => entry.responseEnd > since);
  const share = (entry) => Math.min(1, (entry.responseEnd - since) / entry.duration);
  return (
    (downloads.reduce((sum, entry) => sum + entry.encodedBodySize * share(entry), 0) * 8) / 2000
  );
}

function buffer({ buffered, currentTime } = player) {
  const ends = Array.from({ length: buffered.length }, (_, at) =>
    buffered.start(at) <= currentTime ? buffered.end(at) : 0,
  );
  return Math.max(currentTime, ...ends) - currentTime;
}

const graphs = [
  {
    measure: () => Math.min(player.videoWidth, player.videoHeight),
    label: (lines) => `${lines}p`,
    top: 720,
  },
  { measure: buffer, label: (seconds) => `${seconds.toFixed(1)} s`, top: 10 },
  { measure: rate, label: speed, top: 250 },
].map((graph, index) => ({ ...graph, values: [], figure: $("graphs").children[index] }));

for (const { figure } of graphs) {
  figure.querySelector("svg").setAttribute("viewBox", `0 -4 ${POINTS - 1} 104`);
  figure.querySelector("svg").setAttribute("preserveAspectRatio", "none");
}

setInterval(() => {
  for (const { measure, label, top, values, figure } of player ? graphs : []) {
    if (values.push(measure()) > POINTS) values.shift();
    const [highest, left] = [Math.max(top, ...values), POINTS - values.length];
    const points = values.map((value, at) => `L${left + at},${100 - (100 * value) / highest}`);
    figure
      .querySelector("path")
      .setAttribute("d", `M${left - 1},110 ${points.join(" ")} h2 V110 Z`);
    figure.querySelector("b").textContent = label(values.at(-1));
  }
}, 500);
