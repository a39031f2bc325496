// In milliseconds. A round begins shortly before the edge of a window, where the algorithms differ most.
const WINDOW = 3000;
const FIRST_CLICK = 2150;
const LAST_CLICK = 7800;
const LEFT = 1800;
const RIGHT = 10400;
const LIMIT = 5;
const series = (first, count, step) =>
  Array.from({ length: count }, (_, index) => first + index * step);
const EXAMPLES = {
  bursts: [...series(FIRST_CLICK, 12, 190), ...series(6500, 7, 190)],
  steady: series(FIRST_CLICK, 15, 400),
};

// In the order of the server's lanes.
const lanes = [
  ["Fixed window", "Starts from zero at each dashed line, so 10 can pass around it."],
  ["Sliding log", "Remembers each click, so never more than 5 pass in any 3 seconds."],
  ["Sliding window", "Estimates the log from the counts of two windows."],
  ["Token bucket", "Lets 5 pass at once, and then one every 0.6 seconds."],
  ["Leaky bucket", "Lets up to 4 clicks wait, so that they pass evenly."],
].map(([name, explanation]) => {
  const lane = cloneTemplate("lane");
  lane.querySelector("strong").textContent = name;
  lane.querySelector("small").textContent = explanation;
  return $("lanes").appendChild(lane);
});

const percent = (time) => `${(100 * time) / (RIGHT - LEFT)}%`;
const mark = (tag, className, time, textContent = "") =>
  element(tag, { className, textContent, style: `left: ${percent(time - LEFT)}` });
const edges = (label) =>
  series(WINDOW, 3, WINDOW).map((time) => mark("span", "edge", time, label?.(time)));

function report(id, text) {
  Object.assign($(id), { textContent: text || "", hidden: !text });
}

function drawLane(lane, clicks, { limit, delays }) {
  const passed = clicks.flatMap((time, index) =>
    delays[index] === null ? [] : time + delays[index],
  );
  const spans = passed.map((start) =>
    passed.filter((time) => time >= start && time < start + WINDOW),
  );
  const busiest = spans.reduce((most, span) => (span.length > most.length ? span : most));
  const over = busiest.length > LIMIT ? "over" : "";
  const band = mark("span", `busiest ${over}`, busiest[0]);
  band.style.width = percent(busiest.at(-1) - busiest[0]);
  const dots = delays.map((delay, index) =>
    mark("i", delay === null ? "deny" : delay ? "slow" : "pass", clicks[index] + (delay ?? 0)),
  );

  const track = lane.querySelector(".track");
  track.replaceChildren(...edges(), band, ...dots);
  track.ariaLabel = `${passed.length} of ${clicks.length} clicks pass`;
  lane.querySelector("code").textContent = limit;
  Object.assign(lane.querySelector(".peak"), {
    textContent: busiest.length,
    className: `peak ${over}`,
  });
}

let asked = 0;
let drawn = 0;
async function show(clicks, example) {
  const number = ++asked;
  for (const button of $("examples").children) button.ariaPressed = button.value === example;
  $("title").textContent =
    `${example ? "Example" : "You"}: ${clicks.length} ${clicks.length > 1 ? "clicks" : "click"}`;
  $("clicks")
    .querySelector(".track")
    .replaceChildren(
      ...edges((time) => `${time / 1000} s`),
      ...clicks.map((time) => mark("i", "", time)),
    );
  try {
    const judged = await fetchJson("lanes", { method: "POST", body: JSON.stringify(clicks) });
    // Answers can overtake each other.
    if (number < drawn) return;
    drawn = number;
    lanes.forEach((lane, index) => drawLane(lane, clicks, judged[index]));
    report("error", "");
  } catch (error) {
    report("error", error.message);
  }
}

let began = -Infinity;
let round = [];
const now = () => Math.round(performance.now() - began) + FIRST_CLICK;
function moveCursor() {
  $("lanes").style.setProperty("--now", percent(now() - LEFT));
  if ($("lanes").classList.toggle("running", now() <= LAST_CLICK))
    requestAnimationFrame(moveCursor);
}

$("click").onclick = () => {
  if (now() > LAST_CLICK) {
    [began, round] = [performance.now(), []];
    moveCursor();
  }
  round = [...round, now()];
  show(round);
  fetch("check", { headers: { "x-forwarded-method": "POST", "x-forwarded-uri": "/click" } }).then(
    showRules,
    showRules,
  );
};
for (const button of $("examples").children)
  button.onclick = () => {
    began = -Infinity;
    show(EXAMPLES[button.value], button.value);
  };

function ruleRow(rule, [allowed, denied] = [0, 0]) {
  const conditions = [rule.methods, rule.path, ...Object.keys(rule.headers ?? {})]
    .filter(Boolean)
    .join(" ");
  const row = element("tr");
  const cell = (text, note) =>
    row.insertCell().append(text, note ? element("small", { textContent: note }) : "");
  cell(rule.name, (conditions || "all requests") + (rule.shadow ? ", shadow" : ""));
  cell(
    rule.limit,
    rule.key === "all" ? "for all together" : `per ${rule.key.replaceAll("header:", "")}`,
  );
  cell(allowed);
  cell(rule.shadow ? `would deny ${denied}` : denied);
  return row;
}

function showBackend(redis) {
  const fallback = {
    allow: "allows all requests (fail open)",
    deny: "denies all requests (fail closed)",
  }[redis?.when_down];
  report(
    "outage",
    redis?.available === false &&
      `Redis is down, so this node ${fallback ?? "falls back to local counts"}.`,
  );
  $("backend").textContent = redis
    ? `All nodes count together in Redis. Decisions of this node without Redis: ${redis.fallback_decisions}.`
    : "This node counts in its memory.";
}

async function showRules() {
  try {
    const { rules, counts, error, redis } = await fetchJson("rules");
    showBackend(redis);
    const byName = new Map(Object.entries(counts));
    $("rules").replaceChildren(...rules.map((rule) => ruleRow(rule, byName.get(rule.name))));
    report("problem", error && `The old rules stay in force: ${error}`);
  } catch (error) {
    report("problem", error.message);
  }
}

show(EXAMPLES.bursts, "bursts");
showRules();
setInterval(showRules, 2000);
$("port").textContent = await fetchJson("resp");
