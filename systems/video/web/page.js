// The list of videos, and the start of the page.
let listings = 0;

function listItem({ id, title, owner, likes, files, media }) {
  const href = `/?watch=${id}`;
  // Without a reload, uploads go on.
  const onclick = (event) => {
    if (event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    history.pushState(null, "", href);
    scrollTo(0, 0);
    watch(id).catch(explain);
  };
  const details = `${owner} · ${time(media.seconds)} · ${likes} ${likes === 1 ? "like" : "likes"}`;
  return element(
    "li",
    {},
    element(
      "a",
      { href, onclick },
      element("img", { src: `${files}thumbnail-0.jpg`, alt: "" }),
      element("div", {}, element("strong", {}, title), element("small", {}, details)),
    ),
  );
}

async function showVideos(before) {
  const [words, listing] = [$("search").value.trim(), ++listings];
  const path = words
    ? `/videos?q=${encodeURIComponent(words)}`
    : document.querySelector("#lists [aria-pressed=true]").value;
  const videos = await fetchJson(before ? `${path}&before=${before}` : path);
  if (listing !== listings) return videos;
  $("videos")[before ? "append" : "replaceChildren"](...videos.map(listItem));
  $("none").hidden = $("videos").children.length > 0;
  $("lists").hidden = !me || Boolean(words);
  Object.assign($("more"), {
    hidden: Boolean(words) || videos.length < 24,
    onclick: () => showVideos(videos.at(-1).number).catch(explain),
  });
  return videos;
}

$("search").oninput = () => showVideos().catch(explain);
// On a phone, the results are below the open video.
$("search").onkeydown = ({ key }) =>
  key === "Enter" &&
  document.querySelector("aside").scrollIntoView({ behavior: "smooth", block: "nearest" });
for (const button of $("lists").children) {
  button.onclick = () => {
    for (const other of $("lists").children) other.ariaPressed = other === button;
    showVideos().catch(explain);
  };
}

const firstVideos = showVideos();
const watchAddress = async () =>
  watch(new URLSearchParams(location.search).get("watch") ?? (await firstVideos)[0]?.id).catch(
    explain,
  );
addEventListener("popstate", watchAddress);
const firstVideo = watchAddress();

me = await signedIn;
if (video) adoptGuestDraft();
$("mine").value = `/videos?owner=${me.name}`;
await firstVideo;
await Promise.all([
  showVideos(),
  showUnfinished(),
  video && refreshAbout(),
  video && showComments(),
]).catch(explain);
