// The cards for operators. They show where a new post goes, what the threshold between push and
// pull costs, and what happens when the ranking fails.
//
// Uses the globals of `feed.js`, `views.js`, and `shared.js`.

const MAX_DOTS = 120;
const REACH_POLL_INTERVAL_MS = 100;
// The slider's positions. Posts are pulled if their author has at least this many followers.
const THRESHOLDS = [0, 10, 15, 20, 30, 50, 100, 200, 500, 1000, 2000, 5000, 10_000, 20_000, 50_000];
const DEMO_CELEBRITY_ID = "3";

let trackedPost;

// Shows the progress of a post's fan-out, until it is complete or the user publishes another post.
async function showFanOutProgress(post) {
  const start = performance.now();
  trackedPost = post;

  while (true) {
    const reach = await loadJson(`/reach/${post.id}`);
    if (trackedPost !== post) return;

    if (reach.delivery === "pulled") showPulledPostStatus(post.account.acct, reach);
    else showPushedPostStatus(post.account.acct, reach, performance.now() - start);

    if (reach.delivery !== "pushing") return;
    await pause(REACH_POLL_INTERVAL_MS);
  }
}

function showPulledPostStatus(author, { followers }) {
  showFollowerDots(Math.min(MAX_DOTS, followers), () => "pulled");

  const readers = formatCount(followers, "follower");
  $("reach").textContent = "Into no timeline";
  $("reach-details").textContent =
    `Stored once. ${readers} will pull it from ${author} when they read.`;
}

function showPushedPostStatus(author, { followers, timelines }, elapsedMs) {
  const dots = Math.min(MAX_DOTS, followers);
  const pushedDots = (dots * timelines) / followers;
  showFollowerDots(dots, (index) => (index < pushedDots ? "pushed" : ""));

  $("reach").textContent = `Into ${formatCount(timelines, "timeline")}`;
  $("reach-details").textContent =
    `Pushed to the followers of ${author} within ${formatNumber(Math.round(elapsedMs))} ms.`;
}

function showFollowerDots(length, classNameAt) {
  const dots = Array.from({ length }, (_, index) =>
    element("i", { className: classNameAt(index) }),
  );
  $("dots").replaceChildren(...dots);
}

// Counts how many follows are served by push and by pull at a threshold. `audiences` is a sorted
// histogram: each entry is a number of followers, and the number of users who have that many.
function countPushedAndPulledFollows(audiences, threshold) {
  const totals = { users: 0, pushed: 0, pulled: 0, pulledAuthors: 0, largestPush: 0 };

  for (const [followers, users] of audiences) {
    totals.users += users;
    if (followers < threshold) {
      totals.pushed += users * followers;
      totals.largestPush = followers;
    } else {
      totals.pulled += users * followers;
      totals.pulledAuthors += users;
    }
  }
  return totals;
}

// Shows the average cost of writing a post and of reading a feed. With push, each follow costs a
// row whenever the author posts. With pull, it costs a list whenever the follower reads.
function showWriteAndReadCosts(audiences, threshold) {
  const { users, pushed, pulled, pulledAuthors, largestPush } = countPushedAndPulledFollows(
    audiences,
    threshold,
  );
  const showBar = (id, follows, text) => {
    const percent = (100 * (users + follows)) / (users + pushed + pulled);
    $(id).textContent = text;
    $(id).parentNode.style.setProperty("--share", `${percent}%`);
  };

  const rows = formatCount(1 + pushed / users, "row");
  const lists = formatCount(1 + pulled / users, "list");
  showBar("writing", pushed, `${rows} per post, at most ${formatNumber(1 + largestPush)}`);
  showBar("reading", pulled, `${lists} per feed`);

  const label = `Pull from ${formatCount(threshold, "follower")}`;
  $("line").ariaValueText = label;
  $("line-text").textContent = label;

  const authors = formatCount(pulledAuthors, "author");
  $("pulled").textContent = `On average, if readers pull from ${authors}.`;
  $("users").textContent = ` · ${formatCount(users, "user")}`;
}

function setUpThresholdSlider(audiences, initialThreshold) {
  const thresholds = [...new Set([...THRESHOLDS, initialThreshold])].sort((a, b) => a - b);

  const slider = $("line");
  slider.max = thresholds.length - 1;
  slider.value = thresholds.indexOf(initialThreshold);
  slider.oninput = () => showWriteAndReadCosts(audiences, thresholds[slider.value]);
  slider.onchange = () => request("PATCH", "/settings", { pull_from: thresholds[slider.value] });

  showWriteAndReadCosts(audiences, initialThreshold);
}

function setUpRankingButtons(initialRanking) {
  markPressed($("ranking"), initialRanking);
  onButtonChosen($("ranking"), async (ranking) => {
    const isCurrentView = viewGuard.watch();
    await request("PATCH", "/settings", { ranking });
    markPressed($("ranking"), ranking);
    if (isCurrentView() || currentView().name === "top") navigate("top");
  });
}

// Lets the operator post as Stella, the demo's celebrity. Outside the demo, a real user could have
// that name, so this also checks the id.
async function setUpAuthorButtons() {
  const [stella] = await loadJson("/api/v1/accounts/search?q=stella");
  if (stella?.id !== DEMO_CELEBRITY_ID || me.id === DEMO_CELEBRITY_ID) return;

  const describeAuthor = (user) =>
    `${user.acct} · ${formatCount(user.followers_count, "follower")}`;
  const [ownButton, stellaButton] = $("authors").children;
  ownButton.textContent = describeAuthor(me);
  stellaButton.textContent = describeAuthor(stella);

  onButtonChosen($("authors"), (author) => markPressed($("authors"), author));
  $("authors").hidden = false;
}

if (role === "operator") {
  const settings = await loadJson("/settings");
  setUpThresholdSlider(settings.audiences, settings.pull_from);

  showFollowerDots(MAX_DOTS, () => "");
  addEventListener("posted", (event) => showFanOutProgress(event.detail));

  setUpRankingButtons(settings.ranking);
  document.querySelector("aside").hidden = false;

  await setUpAuthorButtons();
}
