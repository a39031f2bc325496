// The arcade's page. It shows an arch for each system, starts and stops the systems, and signs the
// user in to them. This is the page's only script. It uses `$`, `cloneTemplate`, `pause`,
// `fetchJson`, `keepTrying`, and `followSamples` from the shared helpers.
//
// The URL's fragment can contain `token=…`, as in the link that the arcade prints, or `open=NAME`,
// which forwards the user to that system.

// The number of samples, one per second, that the chart under an arch shows.
const MAX_SAMPLES = 40;
const TRAFFIC_INTERVAL_MS = 250;

// The geometry of an arch, in the units of its SVG picture.
const CENTER_X = 100;
const CENTER_Y = 102;
const INNER_RADIUS = 64;
const OUTER_RADIUS = 94;
const KEYSTONE_RADIUS = OUTER_RADIUS + 7;
const GROUND_Y = 172;
const CHART_HEIGHT = 40;
const WEDGE_COUNT = 11;
const STONES_PER_PILLAR = 3;

// Neighboring stones get different shades, which are percentages of the arch's color.
const STONE_SHADES = [100, 78, 90, 70];

// When a system stops, its wedges fall into a heap with three layers. These are the layer of each
// wedge, counted from the ground, and the horizontal spacing of the wedges in each layer.
const HEAP_LAYER_BY_WEDGE = [0, 1, 0, 1, 2, 0, 2, 1, 0, 1, 0];
const HEAP_SPACING_BY_LAYER = [9.5, 8, 12];

const fragment = new URLSearchParams(location.hash.slice(1));
if (fragment.has("token")) await saveTokenIfValid(fragment.get("token"));
const { token } = localStorage;

const archesByName = new Map();
// Each sample is an array with the state and the figures of every system.
let samples = [];

// Any website can link to this page, so try a link's token before saving it. Otherwise, a wrong
// token could replace the right one.
async function saveTokenIfValid(candidate) {
  const headers = { authorization: `Bearer ${candidate}` };
  try {
    await keepTrying(() => fetchJson("/traffic", { method: "POST", headers }));
    localStorage.token = candidate;
  } catch {
    showProblem("The token of this link is wrong. Open the link that the arcade has printed.");
  }
  history.replaceState(null, "", location.pathname);
}

// Shows an error message, or hides the message if `text` is empty.
function showProblem(text) {
  $("problem").textContent = text;
  $("problem").hidden = !text;
}

function postWithToken(path) {
  return fetchJson(path, { method: "POST", headers: { authorization: `Bearer ${token}` } });
}

async function sendCommand(systemName, command) {
  try {
    await postWithToken(`/systems/${systemName}/${command}`);
    showProblem("");
  } catch (error) {
    showProblem(error.message);
  }
}

function createStone(outline, className, shadeIndex) {
  const stone = document.createElementNS("http://www.w3.org/2000/svg", "path");
  stone.setAttribute("d", outline);
  stone.setAttribute("class", `stone ${className}`);
  stone.style.setProperty("--depth", `${STONE_SHADES[shadeIndex % STONE_SHADES.length]}%`);
  return stone;
}

// Returns `[x, y]` for a point on the arch, where `position` counts wedges from the left. In a
// template string, the array becomes "x,y", as an SVG path expects.
function pointOnArch(radius, position) {
  const angle = (Math.PI * position) / WEDGE_COUNT;
  return [CENTER_X - radius * Math.cos(angle), CENTER_Y - radius * Math.sin(angle)];
}

// Returns a wedge's distance from the keystone, in wedges. It is negative on the left side.
const offsetFromKeystone = (index) => index - (WEDGE_COUNT - 1) / 2;

function outlineOfWedge(index) {
  const inner = INNER_RADIUS;
  const outer = offsetFromKeystone(index) === 0 ? KEYSTONE_RADIUS : OUTER_RADIUS;
  return [
    `M${pointOnArch(inner, index)}`,
    `L${pointOnArch(outer, index)}`,
    `A${outer},${outer} 0 0 1 ${pointOnArch(outer, index + 1)}`,
    `L${pointOnArch(inner, index + 1)}`,
    `A${inner},${inner} 0 0 0 ${pointOnArch(inner, index)}Z`,
  ].join(" ");
}

// Returns the CSS transform that moves a wedge from the arch to the heap between the pillars.
function fallenTransformOf(index) {
  const [x, y] = pointOnArch((INNER_RADIUS + OUTER_RADIUS) / 2, index + 0.5);
  const layer = HEAP_LAYER_BY_WEDGE[index];
  const heapX = CENTER_X + offsetFromKeystone(index) * HEAP_SPACING_BY_LAYER[layer];
  const heapY = GROUND_Y - 14 - 21 * layer;

  // The angle is meant to look random, but it is the same on every visit.
  const degrees = ((index * 67) % 180) - 90;
  return `translate(${heapX - x}px, ${heapY - y}px) rotate(${degrees}deg) scale(.85)`;
}

function createWedgeStone(index) {
  const wedge = createStone(outlineOfWedge(index), "wedge", Math.abs(offsetFromKeystone(index)));
  wedge.style.setProperty("--fallen", fallenTransformOf(index));
  return wedge;
}

// Returns the stones of the pillar whose left edge is at `x`.
function createPillarStones(x) {
  const width = OUTER_RADIUS - INNER_RADIUS;
  const height = (GROUND_Y - CENTER_Y) / STONES_PER_PILLAR;
  return Array.from({ length: STONES_PER_PILLAR }, (_, row) => {
    const y = CENTER_Y + row * height;
    return createStone(`M${x},${y} h${width} v${height} h${-width}Z`, "pier", row);
  });
}

// Of all systems, only the gateway has a console address.
const isGateway = (system) => Boolean(system.console);

function urlOfSystem(system) {
  if (!isGateway(system)) return `/#open=${system.name}`;

  const consoleUrl = `http://${system.console}/`;
  return token ? `${consoleUrl}#token=${token}` : consoleUrl;
}

function appendArchForSystem(system) {
  const arch = cloneTemplate("arch");
  arch.dataset.id = system.name;

  const pillars = [CENTER_X - OUTER_RADIUS, CENTER_X + INNER_RADIUS].flatMap(createPillarStones);
  const wedges = Array.from({ length: WEDGE_COUNT }, (_, index) => createWedgeStone(index));
  arch.querySelector("svg").append(...pillars, ...wedges);

  const host = isGateway(system) ? "console" : `${system.name}.localhost`;
  arch.querySelector("h2").textContent = system.title;
  arch.querySelector(".host").textContent = host;
  arch.querySelector("a").href = urlOfSystem(system);

  // The button's current text, "Start" or "Stop", is also the name of its command.
  const button = arch.querySelector("button");
  button.onclick = () => sendCommand(system.name, button.textContent.toLowerCase());

  $("arches").append(arch);
  archesByName.set(system.name, arch);
  return arch;
}

// Returns the SVG path for the chart of a system's recent request rates. The chart stands on the
// ground between the pillars, with the latest rate on the right.
function outlineOfRateChart(systemIndex) {
  const rates = samples.map((sample) => sample[systemIndex].figures.rate);
  const maxRate = Math.max(1, ...rates);
  const xOf = (index) => {
    const age = rates.length - 1 - index;
    return CENTER_X + INNER_RADIUS - (age * 2 * INNER_RADIUS) / (MAX_SAMPLES - 1);
  };
  const yOf = (rate) => GROUND_Y - (CHART_HEIGHT * rate) / maxRate;

  const lines = rates.map((rate, index) => `L${xOf(index)},${yOf(rate)}`);
  return `M${xOf(0)},${GROUND_Y} ${lines.join(" ")} V${GROUND_Y}Z`;
}

function formatLatency(milliseconds) {
  if (milliseconds === null) return "–";
  if (milliseconds < 1000) return `${Number(milliseconds.toFixed(1))} ms`;
  return `${milliseconds / 1000} s`;
}

// Shows the request rate and the latency of a running system, and the state of any other.
function renderRateAndLatency(arch, { state, figures }) {
  const isRunning = state === "running";
  const headline = isRunning ? Math.round(figures.rate).toLocaleString("en") : state;
  arch.querySelector(".rate b").textContent = headline;
  arch.querySelector(".rate small").textContent = isRunning ? "requests/s" : "";
  arch.querySelector(".p99").textContent = isRunning ? formatLatency(figures.p99) : "–";
}

// Shows how much of the error budget is left, as a percentage and in the colors of the wedges.
function renderErrorBudget(arch, system) {
  // The gateway counts the failures of all systems, so it has no budget of its own.
  const fractionLeft = isGateway(system) ? 1 : system.figures.budget;

  const label = arch.querySelector(".budget");
  label.textContent = isGateway(system) ? "–" : `${Math.floor(100 * fractionLeft)}%`;
  label.classList.toggle("gone", fractionLeft === 0);

  for (const [index, wedge] of arch.querySelectorAll(".wedge").entries()) {
    wedge.classList.toggle("left", index < fractionLeft * WEDGE_COUNT);
  }
}

function buttonTextOf(system) {
  if (isGateway(system)) return "Serves this page";
  return ["running", "stopping"].includes(system.state) ? "Stop" : "Start";
}

function renderButton(button, system) {
  const text = buttonTextOf(system);
  button.textContent = text;
  button.disabled = isGateway(system) || ["starting", "stopping", "unknown"].includes(system.state);
  button.setAttribute("aria-label", isGateway(system) ? text : `${text} ${system.name}`);
}

function renderSystem(system, index) {
  const arch = archesByName.get(system.name) ?? appendArchForSystem(system);
  arch.dataset.state = system.state;

  renderRateAndLatency(arch, system);
  renderErrorBudget(arch, system);
  arch.querySelector(".history").setAttribute("d", outlineOfRateChart(index));

  const reason = arch.querySelector(".reason");
  reason.textContent = system.reason ?? "";
  reason.hidden = !system.reason;

  renderButton(arch.querySelector("button"), system);
}

function addSamples(newSamples) {
  samples = [...samples, ...newSamples].slice(-MAX_SAMPLES);
  samples.at(-1)?.forEach(renderSystem);
}

function showUnknownStates() {
  for (const [index, system] of (samples.at(-1) ?? []).entries()) {
    renderSystem({ ...system, state: "unknown", reason: null }, index);
  }
}

function followSystems() {
  followSamples("/events", {
    onHistory(history) {
      samples = [];
      addSamples(history);
    },
    onSample: (sample) => addSamples([sample]),
    onLost: showUnknownStates,
  });
}

// Forwards the user to a system, with a ticket that signs them in. The ticket is requested only now
// because it expires soon. If the arcade refuses, the system will ask for a password instead.
async function openSystem(name) {
  const requestTicket = () => postWithToken(`/systems/${name}/ticket`);
  const { ticket } = await keepTrying(requestTicket).catch(() => ({}));
  const url = `http://${name}.localhost:${location.port || 80}/`;
  location.replace(ticket ? `${url}#ticket=${ticket}` : url);
}

function signOut() {
  delete localStorage.token;
  location.reload();
}

// While the "send traffic" box is checked, this keeps asking the arcade to send a few requests to
// each system. It never returns.
async function generateTraffic() {
  while (true) {
    if ($("traffic").checked) await postWithToken("/traffic").catch(stopTrafficIfForbidden);
    await pause(TRAFFIC_INTERVAL_MS);
  }
}

function stopTrafficIfForbidden(error) {
  if (error.status !== 403) return;
  $("traffic").checked = false;
  showProblem(error.message);
}

// Any website can link to this page, so accept only letters in the name. Otherwise, a name such as
// "evil.example/" would send the ticket to another host.
const systemToOpen = fragment.get("open")?.match(/^[a-z]+$/)?.[0];
if (systemToOpen) openSystem(systemToOpen);
else followSystems();

// The fragment is only read when the page loads, so reload the page whenever the fragment changes.
window.onhashchange = () => location.reload();
// When the user goes back, the browser may restore the page as they left it, which is out of date.
window.onpageshow = (event) => {
  if (event.persisted) location.reload();
};

$("sign-out").hidden = !token;
$("sign-out").onclick = signOut;

$("traffic").checked = Boolean(token) && sessionStorage.traffic !== "off";
$("traffic").onchange = () => {
  sessionStorage.traffic = $("traffic").checked ? "on" : "off";
};
generateTraffic();
