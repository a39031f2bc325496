// Shows the list of videos, and starts the page.
//
// Defines `showVideos`, `showNewVideos`, and `updateVideoRow`, and sets `me`. Uses the globals of
// `common.js`, `watch.js`, `upload.js`, and `shared.js`, and `signedIn` from `sign_in.html`.

const VIDEOS_PAGE_SIZE = 24;
// The server adds a new video to its search index within a few seconds.
const SEARCH_REPEATS = 10;
const SEARCH_REPEAT_DELAY_MS = 1000;

const listGuard = new ViewGuard();

// Shows the search results or the selected list, and returns its videos, or none if the user has
// moved on. With `before`, the number of the last video so far, this appends the next page instead.
async function showVideos(before) {
  const isCurrentList = listGuard.enter();

  const query = $("search").value.trim();
  const path = query
    ? `/videos?q=${encodeURIComponent(query)}`
    : $("lists").querySelector("[aria-pressed=true]").value;
  const load = () => fetchJson(before ? `${path}&before=${before}` : path);
  const videos = await keepTrying(load, before ? showError : showListError, isCurrentList);
  if (!videos) return [];

  const rows = videos.map(renderVideoRow);
  if (before) $("videos").append(...rows);
  else updateRows($("videos"), rows);

  $("none").hidden = $("videos").children.length > 0;
  $("lists").hidden = !me || Boolean(query);
  $("more").hidden = Boolean(query) || videos.length < VIDEOS_PAGE_SIZE;
  $("more").onclick = () => showVideos(videos.at(-1).number).catch(showError);
  return videos;
}

/**
 * Shows an error, and empties the list, which would otherwise pass for the one that has failed.
 * @param {Error} error
 */
function showListError(error) {
  showError(error);
  $("videos").replaceChildren();
  $("none").hidden = true;
  $("more").hidden = true;
}

// Updates the list after a video has been published. A search is repeated for a while, because it
// does not find the video at once.
async function showNewVideos() {
  await showVideos();
  for (let repeat = 0; repeat < SEARCH_REPEATS; repeat++) {
    await pause(SEARCH_REPEAT_DELAY_MS);
    if ($("search").value.trim()) await showVideos();
  }
}

function describeVideo({ owner, media, likes }) {
  const likesText = likes === 1 ? "1 like" : `${likes} likes`;
  return `${owner} · ${formatDuration(media.seconds)} · ${likesText}`;
}

// Updates the details of a video in the list, if it is there.
function updateVideoRow(video) {
  const row = [...$("videos").children].find((row) => row.dataset.key === video.id);
  if (row) row.querySelector("small").textContent = describeVideo(video);
}

function renderVideoRow(video) {
  const { id, title, owner, files, media } = video;
  const href = `/?watch=${id}`;

  // Open the video without loading a new page, which would interrupt the uploads.
  const onclick = (event) => {
    const wantsNewTab = event.ctrlKey || event.metaKey;
    if (wantsNewTab) return;

    event.preventDefault();
    history.pushState(null, "", href);
    scrollTo(0, 0);
    openVideo(id).catch(showError);
  };

  const link = element(
    "a",
    { href, onclick },
    keepLoading(element("img", { src: `${files}thumbnail-0.jpg`, alt: "" })),
    element("div", {}, element("strong", {}, title), element("small", {}, describeVideo(video))),
  );
  const warnings = owner === me?.name ? media.warnings : [];
  const notes = warnings.map((text) => element("small", {}, text));
  return withKey(id, element("li", {}, link, ...notes));
}

// Opens the video that the URL names, or else the first video of the initial list.
async function openVideoFromUrl() {
  const id = new URLSearchParams(location.search).get("watch") ?? (await initialVideos)[0]?.id;
  await openVideo(id).catch(showError);
}

$("search").oninput = () => showVideos().catch(showError);
// On a phone, the results are below the open video, so Enter scrolls to them.
$("search").onkeydown = ({ key }) => {
  if (key !== "Enter") return;
  document.querySelector("aside").scrollIntoView({ behavior: "smooth", block: "nearest" });
};

for (const button of $("lists").children) {
  button.onclick = () => {
    for (const other of $("lists").children) other.ariaPressed = other === button;
    showVideos().catch(showError);
  };
}

const initialVideos = showVideos();
addEventListener("popstate", openVideoFromUrl);
const initialVideoOpened = openVideoFromUrl();

// Guests can watch videos, too. The rest of this file runs only once the user has signed in.
me = await signedIn;
if (openedVideo) adoptGuestDraft();
$("mine").value = `/videos?owner=${me.name}`;

await initialVideoOpened;
const updates = [showVideos(), refreshUnfinished()];
if (openedVideo) updates.push(refreshVideoDetails(openedVideo.id), showComments());
await Promise.all(updates).catch(showError);
