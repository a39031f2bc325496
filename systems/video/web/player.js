// The browser's own player. It chooses the rendition, but it keeps what it has buffered, which can be a whole clip.
// So a new bandwidth or language prepares a second player, which takes over when it is ready.
const playsHls = Boolean(element("video").canPlayType("application/vnd.apple.mpegurl"));
// The seconds that the second player gets to fill its buffer.
const LEAD = 3;
let player;
let nextPlayer;

const chosenKbit = () => status.bandwidths[$("bandwidth").value];

function createPlayer({ files, media }) {
  const prefix = chosenKbit() ? `/kbit/${chosenKbit()}` : "";
  const file = playsHls ? `master-${$("language").value || 0}.m3u8` : "plain.mp4";
  const tracks = media.subtitles.map((code, track) =>
    element("track", {
      src: `${files}subtitles-${track}.vtt`,
      srclang: code,
      label: languageName(code),
    }),
  );
  const options = {
    src: prefix + files + file,
    controls: true,
    playsInline: true,
    preload: "auto",
    muted: true,
  };
  const made = element("video", { ...options, loop: media.seconds < 30 }, ...tracks);
  made.onerror = () =>
    made === player && explain(new Error("The video cannot be played. It may have been deleted."));
  return made;
}

function discard(old) {
  old?.removeAttribute("src");
  old?.load();
  old?.remove();
}

function play(video) {
  [player, nextPlayer].forEach(discard);
  [player, nextPlayer] = [video && createPlayer(video), undefined];
  if (!player) return;
  // Browsers allow sound only after a click.
  Object.assign(player, { autoplay: true, muted: !navigator.userActivation?.hasBeenActive });
  $("screen").append(player);
}

async function replacePlayer(video) {
  discard(nextPlayer);
  const next = (nextPlayer = createPlayer(video));
  const once = (name) =>
    new Promise((resolve) => next.addEventListener(name, resolve, { once: true }));
  $("screen").prepend(next);
  await once("canplay");
  // A short clip starts again, because a jump would leave its start unloaded when it repeats.
  if (!next.loop && next === nextPlayer) {
    const lead = player.paused ? 0 : LEAD;
    next.currentTime = player.currentTime + lead * player.playbackRate;
    await Promise.all([once("seeked"), pause(1000 * lead)]);
  }
  if (next !== nextPlayer) return;
  const { muted, volume, playbackRate, paused, textTracks } = player;
  Object.assign(next, { volume, playbackRate });
  [...next.textTracks].forEach((track, index) => (track.mode = textTracks[index].mode));
  if (!paused) {
    const start = next.currentTime;
    next.play().catch(() => {});
    while (next.currentTime === start) await once("timeupdate");
  }
  if (next !== nextPlayer) return;
  next.muted = muted;
  discard(player);
  [player, nextPlayer] = [next, undefined];
}
