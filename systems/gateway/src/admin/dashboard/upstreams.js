// Shows the upstreams. If there are MANY or more, groups them by cluster, the least healthy first.
const MANY = 8;
const MOST_ENDS = 5;
// A server's card is highlighted above this failure rate, because the balancer avoids a failing
// server even while its state is still "healthy".
const NOTABLE_FAILURES = 0.1;
const cards = new Map();
const clusters = new Map();

// Keeps one element for each item, and calls `prepare` for the new ones.
function mirror(elements, items, template, prepare) {
  for (const [id, node] of elements)
    if (!items.some((item) => item.id === id)) {
      node.remove();
      elements.delete(id);
    }
  for (const { id } of items)
    if (!elements.has(id)) prepare(elements.set(id, cloneTemplate(template)).get(id), id);
}

function prepareCard(card, id) {
  card.dataset.id = id;
  // The names of the buttons are the commands.
  for (const button of card.querySelectorAll("button"))
    button.onclick = () => ask("POST", `upstreams/${encodeURIComponent(id)}/${button.textContent}`);
}

function prepareCluster(row, id) {
  const button = row.querySelector("button");
  button.ariaLabel = `all servers of ${id}`;
  button.onclick = () => (button.ariaExpanded = row.classList.toggle("open"));
  $("upstreams").append(row);
}

function group(id, members) {
  const healthy = members.filter(takes).length;
  const sum = (field) => total(members, (member) => member[field]);
  return {
    id,
    members,
    rate: sum("rate"),
    failed: sum("failed"),
    in_flight: sum("in_flight"),
    health: healthy / members.length,
    share: `${healthy} of ${members.length}`,
    state: healthy === members.length ? "healthy" : healthy ? "degraded" : "unhealthy",
  };
}

function describeFailures({ recentFailures, recentRequests }) {
  if (!recentRequests) return "no requests ended in the last 10 s";
  return `${recentFailures.toLocaleString("en")} of ${recentRequests.toLocaleString("en")} failed in the last 10 s`;
}

function showCard(upstream) {
  const { id, state, running, address, cluster } = upstream;
  const card = cards.get(id);
  if (card.parentNode !== clusters.get(cluster)) clusters.get(cluster).append(card);
  if (card.dataset.state && card.dataset.state !== state) noteChange(upstream);
  card.dataset.state = state;
  card.classList.toggle(
    "failing",
    upstream.recentFailures > NOTABLE_FAILURES * upstream.recentRequests,
  );
  card.querySelector("[data-f=kill]").hidden = running === undefined;
  fill(card, {
    ...upstream,
    in_flight: `${upstream.in_flight}`,
    address: cluster === "default" || cards.size >= MANY ? address : `${address} · ${cluster}`,
    drain: state === "draining" ? "undrain" : "drain",
    kill: running ? "kill" : "revive",
    failures: describeFailures(upstream),
  });
  for (const button of card.querySelectorAll("button"))
    button.ariaLabel = `${button.textContent} ${id}`;
}

function noteChange(upstream) {
  const line = element("span", `${moment(Date.now() / 1000)} `);
  line.append(element("b", upstream.id, hueOf(upstream)), ` ${upstream.state}`);
  $("log").prepend(line);
  $("log").children[5]?.remove();
}

// Updates the cards. Returns the upstreams, or groups of them, to draw in the flow diagram.
function showUpstreams(upstreams) {
  const groups = [...Map.groupBy(upstreams, (upstream) => upstream.cluster)].map(([id, members]) =>
    group(id, members),
  );
  mirror(clusters, groups, "cluster", prepareCluster);
  mirror(cards, upstreams, "upstream", prepareCard);
  upstreams.forEach(showCard);
  groups
    .sort((a, b) => a.health - b.health)
    .forEach(({ id, members, share, rate, failed }, rank) => {
      const row = clusters.get(id);
      row.style.order = rank;
      fill(row.firstElementChild, {
        id,
        summary: `${share} healthy · ${show(rate)}/s · ${show(failed)}/s failed`,
      });
      row
        .querySelector(".servers")
        .replaceChildren(...members.map((member) => element("i", "", hueOf(member))));
    });
  $("upstreams").classList.toggle("many", upstreams.length >= MANY);
  if (upstreams.length <= MOST_ENDS) return upstreams;
  const others = groups.length > MOST_ENDS ? groups.splice(MOST_ENDS - 1) : [];
  return others.length
    ? [
        ...groups,
        group(
          `${others.length} others`,
          others.flatMap((other) => other.members),
        ),
      ]
    : groups;
}

function drawHistory(id, now, samples) {
  const [latency, states] = cards.get(id).querySelectorAll("canvas");
  const own = (sample) => sample.upstreams.find((upstream) => upstream.id === id);
  chart(
    latency,
    now,
    samples,
    [
      { of: (s) => own(s)?.p99, color: sheer(tint.slow, 0.55) },
      { of: (s) => own(s)?.p50, color: tint.slow, depth: 0.25 },
    ],
    { labels: false, least: 1, unit: " ms" },
  );
  strip(states, now, samples.filter(own), (s) =>
    sheer(tint[hueOf(own(s))], takes(own(s)) ? 0.45 : 0.9),
  );
}
