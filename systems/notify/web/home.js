const { name, role } = await signedIn;
const CHANNELS = { push: "Push", sms: "SMS", mail: "Mail", app: "In-app" };
const REASONS = {
  queued: "waiting",
  held: "quiet hours",
  digested: "in a digest",
  stopped: "opted out",
  failed: "failed",
  unreachable: "no address",
  bounced: "bounced",
  expired: "expired",
};
const time = (at) => new Date(at).toLocaleTimeString([], { timeStyle: "short" });

const message = (title, text, note) =>
  element(
    "article",
    {},
    element("small", {}, note),
    element("b", {}, title),
    element("p", {}, text),
  );

// Keeps the elements of unchanged items, so that only new ones move and no click is lost.
function show(id, items, draw) {
  const list = $(id);
  const keys = items.map((item) => JSON.stringify(item));
  keepFocus(list, () => {
    for (const child of [...list.children]) if (!keys.includes(child.key)) child.remove();
    keys.forEach((key, index) => {
      const next = list.children[index] ?? null;
      if (next?.key !== key) list.insertBefore(Object.assign(draw(items[index]), { key }), next);
    });
  });
}

const call = (method, path, body) =>
  fetchJson(path, { method, body: JSON.stringify(body) }).catch((error) => {
    if (error.status === 401) location.reload();
    throw error;
  });

async function change(method, path, body) {
  $("error").textContent = await call(method, path, body)
    .then(refresh)
    .then(
      () => "",
      (error) => error.message,
    );
}

async function refresh() {
  $("clock").textContent = time(Date.now());
  const deliveries = await call("GET", `/people/${name}/deliveries`);
  const sent = (...channels) =>
    deliveries.filter((it) => channels.includes(it.channel) && !REASONS[it.state]);
  const draw = (it) => message(it.title || CHANNELS[it.channel], it.text, `via ${it.provider}`);
  show("phone", sent("push", "sms"), draw);
  show("mail", sent("mail"), draw);
  show(
    "waiting",
    deliveries.filter((it) => REASONS[it.state]),
    (it) => message(CHANNELS[it.channel], it.text || it.title, REASONS[it.state]),
  );
  const { preferences } = await call("GET", `/people/${name}`);
  const mode = (channel) =>
    preferences.find((it) => it.type === "*" && it.channel === channel)?.mode ?? "now";
  show(
    "preferences",
    Object.keys(CHANNELS).map((channel) => [channel, mode(channel)]),
    preference,
  );
  if (role !== "operator") return;
  $("operator").hidden = false;
  show("providers", await call("GET", "/providers"), provider);
  show("dead", await call("GET", "/dead-letters"), deadLetter);
}

function preference([channel, current]) {
  const buttons = ["now", "digest", "off"].map((mode) =>
    element(
      "button",
      {
        ariaPressed: mode === current,
        onclick: () => change("PUT", `/people/${name}/preferences`, { type: "*", channel, mode }),
      },
      mode,
    ),
  );
  return element(
    "div",
    { className: "row" },
    element("span", { className: "grow" }, CHANNELS[channel]),
    element("span", { className: "choice" }, ...buttons),
  );
}

function provider({ name, breaker, broken }) {
  const onclick = () => change("PUT", `/providers/${name}/broken`, !broken);
  const row = element(
    "div",
    { className: `row ${broken ? "fail" : breaker === "closed" ? "pass" : "deny"}` },
    name,
    element("small", { className: "grow" }, `breaker ${breaker.replace("_", "-")}`),
    broken === null ? "" : element("button", { onclick }, broken ? "Repair" : "Break"),
  );
  return withKey(name, row);
}

function deadLetter({ id, queue, attempts, error }) {
  const onclick = () => change("POST", `/dead-letters/${id}/replay`);
  return element(
    "article",
    {},
    element("button", { onclick }, "Replay"),
    element("b", {}, `${queue}, ${attempts} attempts`),
    element("p", { className: "soft" }, error),
  );
}

const random = (from, to) => from + Math.floor(Math.random() * (to - from));
const send = (type, data, priority) =>
  change("POST", "/events", { type, person: name, data, priority });
$("shipped").onclick = () => send("shipped", { order: random(1000, 10000) });
$("liked").onclick = () =>
  send("liked", { by: ["Grace", "Alan", "Edsger", "Barbara"][random(0, 4)] });
$("code").onclick = () => send("code", { code: random(100000, 1000000) }, 5);

const { on, from, to } = $("quiet").elements;
const { quiet } = await call("GET", `/people/${name}`);
const zone = ($("zone").textContent =
  quiet?.zone ?? Intl.DateTimeFormat().resolvedOptions().timeZone);
if (quiet)
  [on.checked, from.value, to.value] = [true, quiet.from.slice(0, 5), quiet.to.slice(0, 5)];
$("quiet").onchange = () => {
  if (on.checked && !$("quiet").reportValidity()) return;
  change(
    "PUT",
    `/people/${name}/quiet`,
    on.checked ? { zone, from: from.value, to: to.value } : null,
  );
};

function listen(since) {
  const stream = new EventSource(`/${name}/sse?since=${since}`);
  stream.onmessage = ({ data }) => {
    const it = JSON.parse(data);
    since = it.id;
    $("app").prepend(message(it.title ?? "Message", it.message, time(1000 * it.time)));
    $("app").children[100]?.remove();
  };
  // Browsers reconnect by themselves, but not after an answer such as the 502 of a proxy.
  stream.onerror = () =>
    stream.readyState === EventSource.CLOSED && setTimeout(listen, 2000, since);
}
listen("24h");

for (;;) {
  const isLive = await refresh().then(
    () => true,
    () => false,
  );
  Object.assign($("live"), { textContent: isLive ? "live" : "no connection" }).dataset.on = isLive;
  await new Promise((resolve) => setTimeout(() => requestAnimationFrame(resolve), 700));
}
