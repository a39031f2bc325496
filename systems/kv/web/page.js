const svg = (name, attributes, text) => {
  const made = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  if (text !== undefined) made.textContent = text;
  return made;
};
const color = (index) => `hsl(${(index * 137 + 170) % 360} 55% 52%)`;
const point = (share, radius) => {
  const angle = 2 * Math.PI * share;
  return [Math.sin(angle) * radius, -Math.cos(angle) * radius].map((at) => at.toFixed(2));
};

let nodes = [];
let time = 0;
let seconds = 1;
let before = new Map();
let ranges = [];
let version = "";
let found = null;
// The ring has room for the part of the address in which the nodes of one machine differ.
const port = (address) => address.split(":").pop();
const indexOf = (address) => nodes.findIndex((node) => node.node === address);

async function act(action) {
  const request = {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(action),
  };
  $("problem").textContent = await fetchJson("/actions", request).then(
    () => "",
    (error) => error.message,
  );
}

// The nodes stand inside the ring, in a circle of their own.
const place = (index) => point(index / nodes.length, 105);

function draw() {
  const parts = [];
  const holders = found?.replicas.map((replica) => replica.node) ?? [];
  let start = ranges.length ? ranges.at(-1)[0] - 1 : 0;
  for (const [end, owner] of ranges) {
    const [from, to] = [point(start, 180), point(end, 180)];
    const index = indexOf(owner);
    parts.push(
      svg("path", {
        d: `M${from} A180 180 0 ${end - start > 0.5 ? 1 : 0} 1 ${to}`,
        stroke: color(index),
        class: nodes[index]?.runs ? "" : "faded",
      }),
    );
    start = end;
  }
  for (const [index, node] of nodes.entries()) {
    for (const [target] of node.status?.hints ?? []) {
      parts.push(svg("path", { class: "hint", d: `M${place(index)} L${place(indexOf(target))}` }));
    }
  }
  if (found) {
    const at = point(found.position, 165);
    for (const holder of holders)
      parts.push(svg("path", { class: "holds", d: `M${at} L${place(indexOf(holder))}` }));
    parts.push(svg("circle", { class: "key", cx: at[0], cy: at[1], r: 5 }));
  }
  for (const [index, node] of nodes.entries()) {
    if (node.state === "gone") continue;
    const [x, y] = place(index);
    const state = (node.runs ? "" : "faded ") + (holders.includes(node.node) ? "holder" : "");
    parts.push(svg("circle", { cx: x, cy: y, r: 26, color: color(index), class: state }));
    parts.push(svg("text", { x, y }, port(node.node)));
  }
  $("ring").replaceChildren(...parts);
}

function row(node, index) {
  const { status } = node;
  const last = before.get(node.node);
  const more = (field) => (last && status ? Math.max(0, status[field] - last[field]) : 0);
  const rate = (field) => Math.round(more(field) / seconds);
  const latency = more("commands")
    ? `${((1000 * more("seconds")) / more("commands")).toFixed(1)} ms`
    : "–";
  const seenBy = nodes.filter((other) => other.status?.down.includes(node.node)).length;
  const state =
    node.state === "gone"
      ? "left"
      : !node.runs
        ? "killed"
        : !status
          ? "no answer"
          : node.state !== "up"
            ? (node.state ?? "starting")
            : status.disk !== "ok"
              ? `disk ${status.disk}`
              : status.recovering
                ? "recovering"
                : status.wrong_clock
                  ? "wrong clock"
                  : seenBy
                    ? "cut off"
                    : "up";
  const cells = [
    node.node,
    state,
    rate("commands"),
    latency,
    status?.failures ?? "–",
    status?.keys ?? "–",
    status?.hints.reduce((sum, [, count]) => sum + count, 0) ?? "–",
    rate("repairs"),
  ];
  const tr = element("tr", {}, ...cells.map((cell) => element("td", { textContent: cell })));
  const mark = element("b");
  mark.style.background = color(index);
  tr.firstChild.prepend(mark);
  tr.children[1].className = "state";
  tr.children[1].dataset.s = state;
  tr.children[4].className = status?.failures ? "error" : "";
  const buttons = element("td");
  const button = (text, action) =>
    buttons.append(" ", element("button", { textContent: text, onclick: () => act(action) }));
  if (state !== "left" && node.clients) {
    if (node.runs) button("kill -9", { kill: index });
    else button("start", { start: index });
    if (node.state === "up") button(node.runs ? "leave" : "remove", { leave: index });
  }
  tr.append(buttons);
  return withKey(index, tr);
}

function warnings({ node, status }) {
  const texts = [
    status?.wrong_clock,
    status?.disk !== "ok" && status?.problem,
    status?.down.length && `does not reach ${status.down.join(", ")}`,
    ...Object.entries(status?.waiting_for ?? {}).map(
      ([other, reason]) => `waits for ${other}: ${reason}`,
    ),
    status?.last_failure && `last error: ${status.last_failure}`,
  ].filter(Boolean);
  if (!texts.length) return [];
  return [element("li", {}, element("strong", {}, node), " ", texts.join(" · "))];
}

async function show(news) {
  before = new Map(nodes.map(({ node, status }) => [node, status]));
  [seconds, time] = [(news.time - time) / 1000 || 1, news.time];
  nodes = news.nodes;
  if (news.ring !== version) {
    // Set the version last. Otherwise, the next sample would draw the old ring, and a failed request would not be repeated.
    ranges = await fetchJson("/ring");
    version = news.ring;
  }
  // Replace only the cells that have changed. A new button would lose a click that has begun.
  const [table, rows] = [$("nodes"), nodes.map(row)];
  keepFocus(table, () => {
    if (table.rows.length !== rows.length) table.replaceChildren(...rows);
    rows.forEach((tr, index) =>
      [...tr.cells].forEach((cell, column) => {
        const old = table.rows[index].cells[column];
        if (!old.isEqualNode(cell)) old.replaceWith(cell);
      }),
    );
  });
  $("warnings").replaceChildren(...nodes.flatMap(warnings));
  $("port").textContent = port(
    (nodes.find((node) => node.runs && node.clients) ?? nodes[0]).clients,
  );
  draw();
}

async function find() {
  const key = $("key").value;
  found = key ? await fetchJson(`/keys/${encodeURIComponent(key)}`) : null;
  $("holders").replaceChildren(
    ...(found?.replicas ?? []).map((replica) => {
      const values = replica.values.map(
        ({ value, written }) => `“${value}”, written ${new Date(written).toLocaleTimeString()}`,
      );
      const text = !replica.answers ? "does not answer" : values.join(" and ") || "has no value";
      return element("p", { textContent: `${replica.node}: ${text}` });
    }),
  );
  draw();
}

$("find").onsubmit = (event) => {
  event.preventDefault();
  find();
};
setInterval(() => {
  if (found) find();
}, 1000);
$("join").onclick = () => act("join");
$("partition").onclick = () => act({ partition: [0, 1] });
$("repair").onclick = () => act({ partition: [] });

const events = new EventSource("/events");
events.onopen = () => {
  $("live").dataset.on = true;
  $("live").textContent = "live";
};
events.onerror = () => {
  $("live").dataset.on = false;
  $("live").textContent = "no connection";
};
events.addEventListener("history", (event) => {
  const news = JSON.parse(event.data).at(-1);
  if (news) show(news);
});
events.addEventListener("sample", (event) => show(JSON.parse(event.data)));
