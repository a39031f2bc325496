// Shows an arch for each system. The arcade prints the address of this page with a token, which the browser keeps.
const fragment = new URLSearchParams(location.hash.slice(1));
if (fragment.has("token")) {
  // Any site can link here, so a wrong token must not replace the right one.
  const headers = { authorization: `Bearer ${fragment.get("token")}` };
  const { ok } = await fetch("/traffic", { method: "POST", headers });
  if (ok) localStorage.token = fragment.get("token");
  else tell("The token of this link is wrong. Open the link that the arcade has printed.");
  history.replaceState(null, "", location.pathname);
}
const { token } = localStorage;

const [WEDGES, SAMPLES] = [11, 40];
// The center and the radii of an arch, and the height of the ground, in the units of its picture.
const [X, Y, INNER, OUTER, GROUND] = [100, 102, 64, 94, 172];
const arches = new Map();
let samples = [];

function stone(outline, kind, index) {
  const path = document.createElementNS("http://www.w3.org/2000/svg", "path");
  path.setAttribute("d", outline);
  path.setAttribute("class", `stone ${kind}`);
  path.style.setProperty("--depth", `${[100, 78, 90, 70][index % 4]}%`);
  return path;
}

function wedge(index) {
  const point = (radius, at) => [
    X - radius * Math.cos((Math.PI * at) / WEDGES),
    Y - radius * Math.sin((Math.PI * at) / WEDGES),
  ];
  const fromTop = index - (WEDGES - 1) / 2;
  const outer = fromTop ? OUTER : OUTER + 7;
  const path = stone(
    `M${point(INNER, index)} L${point(outer, index)} A${outer},${outer} 0 0 1 ${point(outer, index + 1)}
    L${point(INNER, index + 1)} A${INNER},${INNER} 0 0 0 ${point(INNER, index)}Z`,
    "wedge",
    Math.abs(fromTop),
  );
  // The stones of a stopped system lie in a heap between its piers.
  const [x, y] = point((INNER + OUTER) / 2, index + 0.5);
  const layer = [0, 1, 0, 1, 2, 0, 2, 1, 0, 1, 0][index];
  const [left, top] = [X + fromTop * [9.5, 8, 12][layer], GROUND - 14 - 21 * layer];
  path.style.setProperty(
    "--fallen",
    `translate(${left - x}px, ${top - y}px) rotate(${((index * 67) % 180) - 90}deg) scale(.85)`,
  );
  return path;
}

function piers() {
  const height = (GROUND - Y) / 3;
  const width = OUTER - INNER;
  return [X - OUTER, X + INNER].flatMap((x) =>
    [0, 1, 2].map((row) =>
      stone(`M${x},${Y + row * height} h${width} v${height} h${-width}Z`, "pier", row),
    ),
  );
}

function build(system) {
  const arch = cloneTemplate("arch");
  arch.dataset.id = system.name;
  arch
    .querySelector("svg")
    .append(...piers(), ...Array.from({ length: WEDGES }, (_, index) => wedge(index)));
  arch.querySelector("h2").textContent = system.title;
  arch.querySelector(".host").textContent = system.console ? "console" : `${system.name}.localhost`;
  arch.querySelector("a").href = system.console
    ? `http://${system.console}/${token ? `#token=${token}` : ""}`
    : `/#open=${system.name}`;
  const button = arch.querySelector("button");
  button.onclick = () => command(`/systems/${system.name}/${button.textContent.toLowerCase()}`);
  $("arches").append(arch);
  arches.set(system.name, arch);
  return arch;
}

// Returns the outline of the recent requests per second, on the floor of an arch.
function outline(index) {
  const rates = samples.map((sample) => sample[index].figures.rate);
  const most = Math.max(1, ...rates);
  const x = (at) => X + INNER - ((rates.length - 1 - at) * 2 * INNER) / (SAMPLES - 1);
  return `M${x(0)},${GROUND} ${rates.map((rate, at) => `L${x(at)},${GROUND - (40 * rate) / most}`).join(" ")} V${GROUND}Z`;
}

function show(system, index) {
  const {
    state,
    reason,
    figures: { rate, p99, budget },
  } = system;
  const runs = state === "running";
  const arch = arches.get(system.name) ?? build(system);
  const part = (selector) => arch.querySelector(selector);
  arch.dataset.state = state;
  part(".rate b").textContent = runs ? Math.round(rate).toLocaleString("en") : state;
  part(".rate small").textContent = runs ? "requests/s" : "";
  part(".p99").textContent =
    p99 === null || !runs ? "–" : p99 < 1000 ? `${+p99.toFixed(1)} ms` : `${p99 / 1000} s`;
  // The gateway counts the failures of all systems, so it has no budget of its own.
  const left = system.console ? 1 : budget;
  part(".budget").textContent = system.console ? "–" : `${Math.floor(100 * left)}%`;
  part(".budget").classList.toggle("gone", left === 0);
  part(".history").setAttribute("d", outline(index));
  Object.assign(part(".reason"), { textContent: reason ?? "", hidden: !reason });
  arch
    .querySelectorAll(".wedge")
    .forEach((wedge, at) => wedge.classList.toggle("left", at < left * WEDGES));
  const action = system.console
    ? "Serves this page"
    : runs || state === "stopping"
      ? "Stop"
      : "Start";
  Object.assign(part("button"), {
    textContent: action,
    disabled: !!system.console || state === "starting" || state === "stopping",
  });
  part("button").setAttribute("aria-label", system.console ? action : `${action} ${system.name}`);
}

function add(more) {
  samples = [...samples, ...more].slice(-SAMPLES);
  samples.at(-1)?.forEach(show);
}

function tell(problem) {
  Object.assign($("problem"), { textContent: problem, hidden: !problem });
}

const post = (path) =>
  fetchJson(path, { method: "POST", headers: { authorization: `Bearer ${token}` } });
const command = (path) =>
  post(path).then(
    () => tell(""),
    (error) => tell(error.message),
  );

function listen() {
  const events = new EventSource("/events");
  const connected = (on) =>
    (Object.assign($("live"), { textContent: on ? "live" : "connecting" }).dataset.on = on);
  events.addEventListener("history", (event) => {
    samples = [];
    add(JSON.parse(event.data));
    connected(true);
  });
  events.addEventListener("sample", (event) => add([JSON.parse(event.data)]));
  // A browser would give up after the 503 of a gateway that has just started.
  events.onerror = () => {
    events.close();
    connected(false);
    setTimeout(listen, 1000);
  };
}

// Gets the ticket only now, because it expires soon. Without one, the system asks for a password.
async function enter(name) {
  const { ticket } = await post(`/systems/${name}/ticket`).catch(() => ({}));
  location.replace(
    `http://${name}.localhost:${location.port || 80}/${ticket ? `#ticket=${ticket}` : ""}`,
  );
}

// Any site can link here, so the name must not be able to choose another host for the ticket.
const wanted = fragment.get("open")?.match(/^[a-z]+$/)?.[0];
if (wanted) enter(wanted);
else listen();

onhashchange = () => location.reload();
// The browser may restore this page as it was when the user left.
onpageshow = (event) => event.persisted && location.reload();
$("sign-out").hidden = !token;
$("sign-out").onclick = () => {
  delete localStorage.token;
  location.reload();
};
$("traffic").checked = !!token && sessionStorage.traffic !== "off";
$("traffic").onchange = () => (sessionStorage.traffic = $("traffic").checked ? "on" : "off");
for (; ; await pause(250)) {
  if (!$("traffic").checked) continue;
  await post("/traffic").catch((error) => {
    if (error.status !== 403) return;
    $("traffic").checked = false;
    tell(error.message);
  });
}
