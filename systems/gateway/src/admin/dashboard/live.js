// Receives samples as server-sent events and shows them.
const samples = [];
let arrived = 0;

// Returns a latency quantile in milliseconds. Like Prometheus, it assumes that the latencies within
// a bucket are spread evenly.
function quantile(limits, counts, share) {
  let rank = share * counts.reduce((sum, count) => sum + count);
  for (const [i, count] of counts.entries()) {
    if (count && rank <= count)
      return mix(limits[i - 1] ?? 0, limits[i] ?? limits[i - 1], rank / count) * 1000;
    rank -= count;
  }
}

// Stores a sample, and derives figures from its counters: rates since the previous sample, and
// latencies and recent failures over the last ten seconds.
function take(sample) {
  const last = samples.at(-1) ?? sample;
  const old = samples.at(-20);
  const seconds = Math.max(sample.at - last.at, 1) / 1000;
  const measure = (entry, recent) =>
    Object.assign(entry, {
      recent,
      p50: quantile(sample.limits, recent, 0.5),
      p99: quantile(sample.limits, recent, 0.99),
    });
  for (const list of ["upstreams", "routes"])
    for (const entry of sample[list]) {
      const callsOf = (sample) => sample?.[list].find((other) => other.id === entry.id)?.calls;
      const { calls } = entry;
      const before = callsOf(last) ?? calls;
      const start = callsOf(old);
      entry.rate = (calls.requests - before.requests) / seconds;
      entry.failed = (calls.failures - before.failures) / seconds;
      entry.recentFailures = Math.max(0, calls.failures - (start?.failures ?? 0));
      // Never show fewer requests than failures. A response can fail long after its request was
      // counted, so the last ten seconds may contain only the failure.
      entry.recentRequests = Math.max(
        entry.recentFailures,
        calls.requests - (start?.requests ?? 0),
      );
      measure(
        entry,
        calls.latencies.map((count, i) => count - (start?.latencies[i] ?? 0)),
      );
    }
  sample.allowed = (sample.requests.allowed - last.requests.allowed) / seconds;
  sample.denied = (sample.requests.denied - last.requests.denied) / seconds;
  // Take the failures from the routes, which count a request only after all retries. Take the
  // latencies from the upstreams, because a route's quick refusals would hide slow responses.
  sample.failed = total(sample.routes, (route) => route.failed);
  measure(
    sample,
    sample.limits
      .concat(0)
      .map((_, i) => total(sample.upstreams, (upstream) => upstream.recent[i])),
  );
  samples.push(sample);
  while (sample.at - samples[0].at > SPAN + 2000) samples.shift();
  arrived = performance.now();
}

function about({ version, at, reloaded_at, reload_failed }) {
  const minutes = Math.floor(at / 60_000);
  const hours = Math.floor(minutes / 60);
  const uptime =
    hours >= 48
      ? `${Math.floor(hours / 24)} days`
      : hours
        ? `${hours} h ${minutes % 60} min`
        : `${minutes} min`;
  const reload = reload_failed
    ? "the last reload failed, see the log"
    : reloaded_at
      ? `reloaded ${moment(reloaded_at)}`
      : "not reloaded";
  $("about").textContent = `version ${version} · up ${uptime} · ${reload}`;
  $("about").className = reload_failed ? "error" : "";
}

function render() {
  const sample = samples.at(-1);
  if (!sample) return;
  const { requests, clients, upstreams, routes, traffic } = sample;
  fill($("figures"), sample);
  $("since").textContent = `${(requests.allowed + requests.denied).toLocaleString("en")} requests`;
  // With Redis or without a limit, the gateway does not count its clients.
  if (clients)
    $("since").append(` · ${clients.toLocaleString("en")} client${clients === 1 ? "" : "s"}`);
  $("mark").style.stroke =
    upstreams.length && upstreams.every(takes)
      ? ""
      : upstreams.some(takes)
        ? "var(--deny)"
        : "var(--fail)";
  $("traffic").hidden = !traffic;
  for (const button of $("traffic").querySelectorAll("button"))
    button.setAttribute("aria-pressed", button.textContent === traffic);
  $("routes").replaceChildren(
    ...routes.map((route) =>
      fill(cloneTemplate("route"), {
        ...route,
        in_flight: `${route.in_flight}`,
        breaker: (route.breaker ?? "closed") === "closed" ? "" : `breaker ${plain(route.breaker)}`,
      }),
    ),
  );
  sample.ends = showUpstreams(upstreams);
  showReasons(sample);
  about(sample);
}

let before = 0;
let painted = -Infinity;
const still = matchMedia("(prefers-reduced-motion: reduce)").matches;
function frame(time) {
  requestAnimationFrame(frame);
  const passed = Math.min((time - before) / 1000, 0.1);
  const sample = samples.at(-1);
  before = time;
  // If the user prefers reduced motion, repaint only as often as samples arrive.
  if (!sample || (still && time - painted < 500)) return;
  painted = time;
  const now = sample.at + Math.min(performance.now() - arrived, 1500) - 500;
  flow($("flow"), sample, passed, still);
  chart($("rates"), now, samples, [
    { of: (s) => s.allowed, color: tint.pass, depth: 0.32 },
    { of: (s) => s.denied, color: tint.deny, depth: 0.22 },
    { of: (s) => s.failed, color: tint.fail },
  ]);
  if (sample.upstreams.length < MANY)
    sample.upstreams.forEach(({ id }) => drawHistory(id, now, samples));
}

$("theme").onclick = () => {
  const dark = getComputedStyle(document.documentElement).colorScheme.includes("dark");
  const theme = dark ? "light" : "dark";
  document.documentElement.dataset.theme = theme;
  // Store the theme in the URL, so that it survives a reload.
  history.replaceState(null, "", `?theme=${theme}${location.hash}`);
  readTint();
};
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", readTint);
for (const button of $("traffic").querySelectorAll("button"))
  button.onclick = () => ask("POST", `traffic/${button.textContent}`);

function live(on) {
  $("live").dataset.on = on;
  $("live").textContent = on ? "live" : "connection lost, reconnecting";
}
// `?theme=dark` selects a theme, and `?why=ID` explains a request.
// `?samples=8` stops after 8 samples, for pictures and tests, because a
// headless browser waits until the page has no open requests.
const asked = new URLSearchParams(location.search);
let wanted = Number(asked.get("samples"));
const source = new EventSource("events");
source.addEventListener("history", (event) => {
  samples.length = 0;
  JSON.parse(event.data).forEach(take);
  live(true);
  render();
});
source.addEventListener("sample", (event) => {
  take(JSON.parse(event.data));
  render();
  if (--wanted === 0) source.close();
});
source.onerror = () => live(false);

if (asked.has("theme")) document.documentElement.dataset.theme = asked.get("theme");
if (asked.has("why")) explain(asked.get("why"));
readTint();
requestAnimationFrame(frame);
