// The open video, with everything below it.
let video;
const [fetchVideo, fetchComments] = [inOrder(), inOrder()];
const drafts = new Drafts($("comment").elements.text, "comments");
const draftContext = (user) => `${video.id} ${user?.name ?? ""}`;

// A guest who writes a comment has to sign in before it is sent.
function adoptGuestDraft() {
  const text = drafts.get(draftContext(null));
  drafts.set(draftContext(null), "");
  drafts.open(draftContext(me));
  if (text) drafts.set(draftContext(me), text);
}

async function watch(id) {
  video = id && (await fetchVideo(`/videos/${encodeURIComponent(id)}`).catch(explain));
  if (!video?.files) video = undefined;
  $("watch").hidden = !video;
  if (!video) return play();
  drafts.open(draftContext(me));
  const { files, media, hls, dash, mp4 } = video;
  $("language").replaceChildren(
    ...media.audio.map((code, value) => element("option", { value }, languageName(code))),
  );
  $("language").hidden = !playsHls || media.audio.length < 2;
  play(video);
  const thumbnail = (_, number) =>
    element(
      "button",
      { onclick: () => (player.currentTime = 10 * number) },
      element("img", {
        loading: "lazy",
        src: `${files}thumbnail-${number}.jpg`,
        alt: `Go to ${time(10 * number)}`,
      }),
    );
  $("thumbnails").replaceChildren(
    ...Array.from({ length: media.thumbnails > 1 ? media.thumbnails : 0 }, thumbnail),
  );
  const links = Object.entries({ HLS: hls, DASH: dash, MP4: mp4 }).flatMap(([name, href]) => [
    " ",
    element("a", { href }, name),
  ]);
  $("addresses").replaceChildren(
    playsHls
      ? "For other players:"
      : "This browser has no HLS, so it plays only the smallest rendition. For other players:",
    ...links,
  );
  showAbout();
  await showComments();
}

function showAbout() {
  const isMine = video.owner === me?.name;
  $("title").textContent = video.title;
  $("owner").textContent = `${video.owner} · ${time(video.media.seconds)}`;
  Object.assign($("like"), { textContent: `Like · ${video.likes}`, ariaPressed: video.liked });
  Object.assign($("subscribe"), {
    textContent: video.subscribed ? "Subscribed" : "Subscribe",
    ariaPressed: video.subscribed,
    hidden: isMine,
  });
  $("delete").hidden = !isMine;
}

async function refreshAbout() {
  const fresh = await fetchVideo(`/videos/${video.id}`);
  if (fresh.id === video?.id) video = fresh;
  showAbout();
}

async function showComments(before) {
  const path = `/videos/${video.id}/comments`;
  const comments = await fetchComments(before ? `${path}?before=${before}` : path);
  const items = comments.map(({ number, author, text }) => {
    const onclick = action(() =>
      fetchJson(`${path}/${number}`, { method: "DELETE" }).then(() => item.remove()),
    );
    const item = element(
      "li",
      {},
      element("p", { className: "grow" }, element("b", {}, author), text),
    );
    if ([author, video.owner].includes(me?.name))
      item.append(element("button", { onclick }, "Remove"));
    return item;
  });
  $("comments")[before ? "append" : "replaceChildren"](...items);
  Object.assign($("older-comments"), {
    hidden: comments.length < 50,
    onclick: () => showComments(comments.at(-1).number),
  });
}

const toggle = (path, isOn) =>
  fetchJson(path, { method: isOn ? "DELETE" : "PUT" }).then(refreshAbout);
$("like").onclick = action(() => toggle(`/videos/${video.id}/like`, video.liked));
$("subscribe").onclick = action(() => toggle(`/subscriptions/${video.owner}`, video.subscribed));
$("comment").onsubmit = action(async () => {
  const context = draftContext(me);
  await fetchJson(`/videos/${video.id}/comments`, {
    method: "POST",
    body: JSON.stringify({ text: drafts.get(context) }),
  });
  drafts.set(context, "");
  await showComments();
});
$("delete").onclick = action(async () => {
  if (!confirm(`Delete “${video.title}” with its comments?`)) return;
  await fetchJson(`/videos/${video.id}`, { method: "DELETE" });
  location.assign("/");
});

// The position after the last bandwidth means no limit.
Object.assign($("bandwidth"), { max: status.bandwidths.length, value: status.bandwidths.length });
$("bandwidth").oninput = () =>
  ($("limit").value = $("bandwidth").ariaValueText =
    chosenKbit() ? speed(chosenKbit()) : "no limit");
$("bandwidth").oninput();
$("bandwidth").onchange = $("language").onchange = () => replacePlayer(video);
