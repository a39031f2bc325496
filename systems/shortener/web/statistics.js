const path = location.pathname.replace(/\+$/, "");

function table(id, rows) {
  $(id).replaceChildren(
    ...rows.map(([name, count]) => {
      const row = element("tr");
      for (const text of [name, count.toLocaleString("en")]) row.insertCell().textContent = text;
      return row;
    }),
  );
}

async function update() {
  const { short_url, url, clicks } = await call("GET", `${path}.json`);
  $("short").textContent = withoutScheme(short_url);
  $("url").textContent = url;
  $("total").textContent = clicks.total.toLocaleString("en");
  $("networks").textContent = clicks.networks.toLocaleString("en");
  const most = Math.max(...clicks.hours);
  $("most").textContent = `at most ${most.toLocaleString("en")}`;
  $("hours").replaceChildren(
    ...clicks.hours.map((count, hour) => {
      const bar = element("i");
      bar.style.height = `${(100 * count) / (most || 1)}%`;
      bar.title = `${count} clicks, ${23 - hour} hours ago`;
      return bar;
    }),
  );
  $("hours").ariaLabel = `Clicks per hour, the last hour at the end: ${clicks.hours.join(", ")}`;
  table("referrers", clicks.referrers);
  table("agents", clicks.agents);
}

$("qr").src = $("download").href = `${path}.svg`;
reporting("error", update)();
setInterval(
  reporting("error", async () => document.hidden || update()),
  5000,
);
