// The cards for operators: where a post goes, what the threshold between push and pull costs, and the ranking.
const DOTS = 120;
const LINES = [0, 10, 15, 20, 30, 50, 100, 200, 500, 1000, 2000, 5000, 10_000, 20_000, 50_000];

function drawDots(total, classOf) {
  $("dots").replaceChildren(
    ...Array.from({ length: total }, (_, dot) => element("i", { className: classOf(dot) })),
  );
}

let watched;
async function watch(post) {
  const start = performance.now();
  for (watched = post; ; await pause(100)) {
    const { delivery, followers, timelines } = await (
      await request("GET", `/reach/${post.id}`)
    ).json();
    if (watched !== post) return;
    const dots = Math.min(DOTS, followers);
    const isPulled = delivery === "pulled";
    drawDots(dots, (dot) =>
      isPulled ? "pulled" : dot < (dots * timelines) / followers ? "pushed" : "",
    );
    $("reach").textContent = isPulled ? "Into no timeline" : `Into ${count(timelines, "timeline")}`;
    $("reach-details").textContent = isPulled
      ? `Stored once. ${count(followers, "follower")} will pull it from ${post.account.acct} when they read.`
      : `Pushed to the followers of ${post.account.acct} within ${number(Math.round(performance.now() - start))} ms.`;
    if (delivery !== "pushing") return;
  }
}

// Each follow costs either a row when the author writes, or a list when the follower reads.
function drawCosts(audiences, line) {
  const sum = (term) =>
    audiences.reduce((total, [followers, users]) => total + users * term(followers), 0);
  const users = sum(() => 1);
  const follows = sum((followers) => followers);
  const pushed = sum((followers) => (followers < line ? followers : 0));
  const largest = audiences.findLast(([followers]) => followers < line)?.[0] ?? 0;
  const bar = (id, text, part) => {
    $(id).textContent = text;
    $(id).parentNode.style.setProperty("--share", `${(100 * (users + part)) / (users + follows)}%`);
  };
  bar(
    "writing",
    `${count(1 + pushed / users, "row")} per post, at most ${number(1 + largest)}`,
    pushed,
  );
  bar("reading", `${count(1 + (follows - pushed) / users, "list")} per feed`, follows - pushed);
  $("users").textContent = ` · ${count(users, "user")}`;
  $("line-text").textContent = $("line").ariaValueText = `Pull from ${count(line, "follower")}`;
  $("pulled").textContent = `On average, if readers pull from ${count(
    sum((followers) => followers >= line),
    "author",
  )}.`;
}

if (role === "operator") {
  const { pull_from, ranking, audiences } = await (await request("GET", "/settings")).json();
  const lines = [...new Set([...LINES, pull_from])].sort((a, b) => a - b);
  Object.assign($("line"), { max: lines.length - 1, value: lines.indexOf(pull_from) });
  $("line").oninput = () => drawCosts(audiences, lines[$("line").value]);
  $("line").onchange = () => request("PATCH", "/settings", { pull_from: lines[$("line").value] });
  drawCosts(audiences, pull_from);
  drawDots(DOTS, () => "");
  addEventListener("posted", (event) => watch(event.detail));

  press($("ranking"), ranking);
  choose($("ranking"), async (ranking) => {
    await request("PATCH", "/settings", { ranking });
    press($("ranking"), ranking);
    go("top");
  });
  document.querySelector("aside").hidden = false;

  // Only the celebrity of the demo has this id. A real user may have her name.
  const [stella] = await api("GET", "accounts/search?q=stella");
  if (stella?.id === "3" && me.id !== "3") {
    [me, stella].forEach(
      ({ acct, followers_count }, index) =>
        ($("authors").children[index].textContent =
          `${acct} · ${count(followers_count, "follower")}`),
    );
    choose($("authors"), (author) => press($("authors"), author));
    $("authors").hidden = false;
  }
}
