// The page with a link's click statistics, whose path is the link's path followed by "+".
//
// Uses: `withoutScheme`, `describeExpiry`, `callApi`, and `showingErrorsIn` from shared.js in this
// directory, and `$` and `element` from the helpers that all systems share.

const REFRESH_INTERVAL_MS = 5000;

const linkPath = location.pathname.replace(/\+$/, "");

const formatCount = (count) => count.toLocaleString("en");

function renderCountTable(id, entries) {
  const rows = entries.map(([name, count]) =>
    element("tr", {}, element("td", {}, name), element("td", {}, formatCount(count))),
  );
  $(id).replaceChildren(...rows);
}

// Draws a bar for each of the last 24 hours. `counts` begins with the oldest hour.
function renderHourlyChart(counts) {
  const maxCount = Math.max(...counts);
  $("most").textContent = `at most ${formatCount(maxCount)}`;

  const bars = counts.map((count, index) => {
    const hoursAgo = counts.length - 1 - index;
    const bar = element("i");
    bar.style.height = `${(100 * count) / (maxCount || 1)}%`;
    bar.title = `${count} clicks, ${hoursAgo} hours ago`;
    return bar;
  });
  $("hours").replaceChildren(...bars);
  $("hours").ariaLabel = `Clicks per hour, the last hour at the end: ${counts.join(", ")}`;
}

async function refresh() {
  const { short_url, url, expires_at, clicks } = await callApi("GET", `${linkPath}.json`);
  $("short").textContent = withoutScheme(short_url);
  $("url").textContent = url;
  $("expiry").textContent = describeExpiry(expires_at);
  $("total").textContent = formatCount(clicks.total);
  $("networks").textContent = formatCount(clicks.networks);

  renderHourlyChart(clicks.hours);
  renderCountTable("referrers", clicks.referrers);
  renderCountTable("agents", clicks.agents);
}

async function refreshIfVisible() {
  if (!document.hidden) await refresh();
}

const qrCodePath = `${linkPath}.svg`;
$("download").href = qrCodePath;
keepLoading($("qr")).src = qrCodePath;

showingErrorsIn("error", refresh)();
setInterval(showingErrorsIn("error", refreshIfVisible), REFRESH_INTERVAL_MS);
