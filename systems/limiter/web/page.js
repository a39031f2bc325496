// The limiter's page. It sends the times of the user's clicks to the server, and shows in five
// lanes how five algorithms treat them. It also lists the rules for proxies. This is the page's
// only script. It uses the shared helpers.

// Each lane allows this many clicks per window, as in `src/api/lanes.rs`.
const LIMIT = 5;
const WINDOW_MS = 3000;

// Clicks are grouped into rounds, each with its own clock. The first click of a round is placed
// shortly before the edge of a window, because the algorithms differ most there.
const ROUND_START_MS = 2150;
const ROUND_END_MS = 7800;
const NEW_ROUND_MESSAGE =
  "A round lasts about 6 seconds, so a new one has begun with fresh limits.";

// The times at the left and the right edge of each lane's track.
const TRACK_START_MS = 1800;
const TRACK_END_MS = 10400;

const RULES_INTERVAL_MS = 2000;

function evenlySpacedTimes({ first, count, step }) {
  return Array.from({ length: count }, (_, index) => first + index * step);
}

const WINDOW_EDGES = evenlySpacedTimes({ first: WINDOW_MS, count: 3, step: WINDOW_MS });

const EXAMPLE_CLICKS = {
  bursts: [
    ...evenlySpacedTimes({ first: ROUND_START_MS, count: 12, step: 190 }),
    ...evenlySpacedTimes({ first: 6500, count: 7, step: 190 }),
  ],
  steady: evenlySpacedTimes({ first: ROUND_START_MS, count: 15, step: 400 }),
};

// The order must match the order of the results in the server's response.
const ALGORITHMS = [
  ["Fixed window", "Starts from zero at each dashed line, so 10 can pass around it."],
  ["Sliding log", "Remembers each click, so never more than 5 pass in any 3 seconds."],
  ["Sliding window", "Estimates the log from the counts of two windows."],
  ["Token bucket", "Lets 5 pass at once, and then one every 0.6 seconds."],
  ["Leaky bucket", "Lets up to 4 clicks wait, so that they pass evenly."],
];

const OUTAGE_BEHAVIORS = {
  allow: "allows all requests (fail open)",
  deny: "denies all requests (fail closed)",
};

const lanes = ALGORITHMS.map(createAlgorithmLane);

// The value of `performance.now()` at the current round's first click.
let roundStartedAt = -Infinity;
let roundClicks = [];
// For each lane that has denied the user's last click, the time in the round at which one passes.
let retryTimes = [];

// Responses can arrive out of order, so requests are numbered to recognize outdated responses.
let lastSentRequest = 0;
let lastShownRequest = 0;

// Shows a message in the element with this id, or hides the element if there is no message.
function showMessage(id, text) {
  $(id).textContent = text || "";
  $(id).hidden = !text;
}

function createAlgorithmLane([name, explanation]) {
  const lane = cloneTemplate("lane");
  lane.querySelector("strong").textContent = name;
  lane.querySelector("small").textContent = explanation;
  return lane;
}

// These convert a duration to a CSS width, and a time to a CSS position on a track.
const widthOnTrack = (duration) => `${(100 * duration) / (TRACK_END_MS - TRACK_START_MS)}%`;
const positionOnTrack = (time) => widthOnTrack(time - TRACK_START_MS);

function createTimelineMarker(tag, className, time, textContent = "") {
  return element(tag, { className, textContent, style: `left: ${positionOnTrack(time)}` });
}

const createWindowEdge = (time, label) => createTimelineMarker("span", "edge", time, label);

// Returns the dot for a click. A `delay` of `null` means that the click was denied. The dot of a
// delayed click is placed at the time at which the click passes.
function createResultDot(time, delay) {
  if (delay === null) return createTimelineMarker("i", "deny", time);
  return createTimelineMarker("i", delay ? "slow" : "pass", time + delay);
}

// Returns the largest group of times that fit into one window, wherever that window starts.
function findBusiestWindow(times) {
  const windows = times.map((start) =>
    times.filter((time) => time >= start && time < start + WINDOW_MS),
  );
  return windows.reduce((busiest, other) => (other.length > busiest.length ? other : busiest));
}

// Rounds the wait up to a tenth of a second, so that a click after that time does pass.
function describeDenial(retryAfterMs) {
  const seconds = Math.ceil(retryAfterMs / 100) / 10;
  return `Denied. Retry in ${seconds.toFixed(1)} s.`;
}

// Shows how much of each wait is left. The waits end with the round, as the next has fresh limits.
function renderWaits() {
  const now = roundTime();
  for (const [index, lane] of lanes.entries()) {
    const waitMs = isRoundRunning() ? (retryTimes[index] ?? now) - now : 0;
    lane.querySelector(".retry").textContent = waitMs > 0 ? describeDenial(waitMs) : "";
  }
}

function renderAlgorithmLane(lane, clicks, { limit, delays }) {
  const passTimes = clicks.flatMap((time, index) =>
    delays[index] === null ? [] : [time + delays[index]],
  );
  const busiest = findBusiestWindow(passTimes);
  const overLimitClass = busiest.length > LIMIT ? "over" : "";

  const edges = WINDOW_EDGES.map((time) => createWindowEdge(time));
  const band = createTimelineMarker("span", `busiest ${overLimitClass}`, busiest[0]);
  band.style.width = widthOnTrack(busiest.at(-1) - busiest[0]);
  const dots = delays.map((delay, index) => createResultDot(clicks[index], delay));

  const track = lane.querySelector(".track");
  track.replaceChildren(...edges, band, ...dots);
  track.ariaLabel = `${passTimes.length} of ${clicks.length} clicks pass`;
  lane.querySelector("code").textContent = limit;

  const peak = lane.querySelector(".peak");
  peak.textContent = busiest.length;
  peak.className = `peak ${overLimitClass}`;
}

// Empties the lanes, and drops the responses to earlier requests, because their results would pass
// for those of the clicks above the lanes.
function clearAlgorithmLanes() {
  lastShownRequest = lastSentRequest;
  for (const lane of lanes) {
    lane.querySelector(".track").replaceChildren();
    lane.querySelector(".track").ariaLabel = "No result yet";
    lane.querySelector(".peak").textContent = "";
  }
}

// Shows the clicks themselves, in the row above the lanes.
function renderClicks(clicks, exampleName) {
  for (const button of $("examples").children) button.ariaPressed = button.value === exampleName;

  const source = exampleName ? "Example" : "You";
  const noun = clicks.length > 1 ? "clicks" : "click";
  $("title").textContent = `${source}: ${clicks.length} ${noun}`;

  const edges = WINDOW_EDGES.map((time) => createWindowEdge(time, `${time / 1000} s`));
  const dots = clicks.map((time) => createTimelineMarker("i", "", time));
  const track = $("clicks").querySelector(".track");
  track.replaceChildren(...edges, ...dots);
}

// Shows the clicks, has the server replay them through each algorithm, and shows the results.
// `exampleName` is left out for the user's own clicks.
async function replayClicks(clicks, exampleName) {
  lastSentRequest++;
  const request = lastSentRequest;
  renderClicks(clicks, exampleName);
  if (exampleName || clicks.length === 1) clearAlgorithmLanes();

  const replay = async () => {
    const body = JSON.stringify(clicks);
    const results = await fetchJson("lanes", { method: "POST", body, isRead: true });
    if (request < lastShownRequest) return;
    lastShownRequest = request;

    for (const [index, lane] of lanes.entries()) renderAlgorithmLane(lane, clicks, results[index]);
    if (clicks === roundClicks) {
      retryTimes = results.map(({ retry_after: waitMs }) => waitMs && clicks.at(-1) + waitMs);
    }
    showMessage("error", "");
  };
  const showError = (error) => {
    clearAlgorithmLanes();
    showMessage("error", error.message);
  };
  await keepTrying(replay, showError, () => request === lastSentRequest).catch(showError);
}

// Returns the time on the current round's clock, which is infinite if there is no round.
const roundTime = () => Math.round(performance.now() - roundStartedAt) + ROUND_START_MS;
const isRoundRunning = () => roundTime() <= ROUND_END_MS;

// Moves the vertical line that marks the current time, and counts the waits down, until the round
// ends.
function animateCursor() {
  const isRunning = isRoundRunning();
  $("lanes").style.setProperty("--now", positionOnTrack(roundTime()));
  $("lanes").classList.toggle("running", isRunning);
  renderWaits();
  if (isRunning) requestAnimationFrame(animateCursor);
}

function restartClickTimeline() {
  const followsRound = Number.isFinite(roundStartedAt);
  $("round").textContent = followsRound ? NEW_ROUND_MESSAGE : "";

  roundStartedAt = performance.now();
  roundClicks = [];
  retryTimes = [];
  animateCursor();
}

// Asks `/check` about a click as a proxy would, so that the click is counted in the table of rules.
function checkClickAgainstRules() {
  const headers = { "x-forwarded-method": "POST", "x-forwarded-uri": "/click" };
  fetch("check", { headers }).then(refreshRules, refreshRules);
}

function recordClick() {
  if (!isRoundRunning()) restartClickTimeline();

  // Make a new array, because requests in flight still need the clicks that they were sent with.
  roundClicks = [...roundClicks, roundTime()];
  replayClicks(roundClicks);
  checkClickAgainstRules();
}

// Ends the user's round, if there is one, and shows an example instead.
function showExample(name) {
  roundStartedAt = -Infinity;
  $("round").textContent = "";
  replayClicks(EXAMPLE_CLICKS[name], name);
}

function describeConditions({ methods, path, headers, shadow }) {
  const conditions = [methods, path, ...Object.keys(headers ?? {})].filter(Boolean);
  const description = conditions.join(" ") || "all requests";
  return shadow ? `${description}, shadow` : description;
}

function describeRuleKey(key) {
  return key === "all" ? "for all together" : `per ${key.replaceAll("header:", "")}`;
}

function createRuleRow(rule, [allowed, denied] = [0, 0]) {
  const cells = [
    element("td", {}, rule.name, element("small", {}, describeConditions(rule))),
    element("td", {}, rule.limit, element("small", {}, describeRuleKey(rule.key))),
    element("td", {}, allowed),
    element("td", {}, rule.shadow ? `would deny ${denied}` : denied),
  ];
  return element("tr", {}, ...cells);
}

// Returns a warning if this node uses Redis and cannot reach it, and otherwise an empty string.
function describeOutage(redis) {
  if (redis?.available !== false) return "";

  const behavior = OUTAGE_BEHAVIORS[redis.when_down] ?? "falls back to local counts";
  return `Redis is down, so this node ${behavior}.`;
}

function describeBackend(redis) {
  if (!redis) return "This node counts in its memory.";

  const fallbacks = `Decisions of this node without Redis: ${redis.fallback_decisions}.`;
  return `All nodes count together in Redis. ${fallbacks}`;
}

async function refreshRules() {
  try {
    const { rules, counts, error: reloadError, redis } = await fetchJson("rules");
    showMessage("outage", describeOutage(redis));
    $("backend").textContent = describeBackend(redis);

    // Use a map, because in an object, a rule named "constructor" would find an inherited property.
    const countsByName = new Map(Object.entries(counts));
    const rows = rules.map((rule) => createRuleRow(rule, countsByName.get(rule.name)));
    $("rules").replaceChildren(...rows);
    showMessage("problem", reloadError ? `The old rules stay in force: ${reloadError}` : "");
  } catch (error) {
    showMessage("problem", error.message);
  }
}

$("lanes").append(...lanes);
$("click").onclick = recordClick;
for (const button of $("examples").children) button.onclick = () => showExample(button.value);

showExample("bursts");
refreshRules();
setInterval(refreshRules, RULES_INTERVAL_MS);
$("port").textContent = await keepTrying(() => fetchJson("resp"));
