// Plays a video in the browser's own player. That player chooses the rendition by itself, but it
// keeps whatever it has buffered, which can be the whole clip. To make a new bandwidth or language
// take effect, this file prepares a second player, which takes over once it is ready.
//
// Defines `player`, `supportsHls`, `selectedBandwidth`, `play`, and `replacePlayer`. Uses the
// globals of `common.js` and `shared.js`.

const supportsHls = Boolean(element("video").canPlayType("application/vnd.apple.mpegurl"));
// How long the second player gets to fill its buffer.
const HANDOVER_SECONDS = 3;
// Videos that are shorter than this play in a loop.
const SHORT_CLIP_SECONDS = 30;

let player;
let nextPlayer;

// Returns the limit in kbit/s that the slider is set to, or `undefined` for no limit.
const selectedBandwidth = () => serverStatus.bandwidths[$("bandwidth").value];

function createPlayer({ files, media }) {
  // The server throttles all files under a path such as `/kbit/80`.
  const throttlePrefix = selectedBandwidth() ? `/kbit/${selectedBandwidth()}` : "";
  const fileName = supportsHls ? `master-${$("language").value || 0}.m3u8` : "plain.mp4";

  const subtitleTracks = media.subtitles.map((code, index) =>
    element("track", {
      src: `${files}subtitles-${index}.vtt`,
      srclang: code,
      label: languageName(code),
    }),
  );
  const properties = {
    src: throttlePrefix + files + fileName,
    controls: true,
    playsInline: true,
    preload: "auto",
    muted: true,
    loop: media.seconds < SHORT_CLIP_SECONDS,
  };

  const newPlayer = element("video", properties, ...subtitleTracks);
  for (const track of subtitleTracks) keepLoading(track);
  return keepLoading(newPlayer, () => {
    if (newPlayer !== player) return;
    showError(new Error("The video cannot be played. It may have been deleted."));
  });
}

function discardPlayer(oldPlayer) {
  if (!oldPlayer) return;

  // Loading without a source makes the browser stop downloading.
  oldPlayer.removeAttribute("src");
  oldPlayer.load();
  oldPlayer.remove();
}

// Stops the current video, and plays `video` from its start if one is given.
function play(video) {
  discardPlayer(player);
  discardPlayer(nextPlayer);
  player = video ? createPlayer(video) : undefined;
  nextPlayer = undefined;
  if (!player) return;

  // Browsers allow autoplay with sound only after the user has interacted with the page.
  player.autoplay = true;
  player.muted = !navigator.userActivation?.hasBeenActive;
  $("screen").append(player);
}

// Switches to a new player without interrupting the playback. A later call, or a call of `play`,
// cancels the switch.
async function replacePlayer(video) {
  discardPlayer(nextPlayer);
  const newPlayer = createPlayer(video);
  nextPlayer = newPlayer;
  const isCanceled = () => nextPlayer !== newPlayer;

  $("screen").prepend(newPlayer);
  await waitForEvent(newPlayer, "canplay");
  if (isCanceled()) return;

  // Continue at the current position, unless the clip loops. Such a clip starts again from the
  // beginning, because after a seek, the beginning would not be loaded when the clip repeats.
  if (!newPlayer.loop) await prebufferNewPlayer(newPlayer);
  if (isCanceled()) return;

  const { muted, paused } = player;
  copyPlayerSettings(player, newPlayer);
  if (!paused) await startPlayback(newPlayer);
  if (isCanceled()) return;

  // The new player stays muted until now, so that the user never hears both.
  newPlayer.muted = muted;
  discardPlayer(player);
  player = newPlayer;
  nextPlayer = undefined;
}

// Seeks to where the current player will be in a few seconds, and waits until it has got there.
async function prebufferNewPlayer(newPlayer) {
  const seconds = player.paused ? 0 : HANDOVER_SECONDS;
  newPlayer.currentTime = player.currentTime + seconds * player.playbackRate;
  await Promise.all([waitForEvent(newPlayer, "seeked"), pause(1000 * seconds)]);
}

function copyPlayerSettings(oldPlayer, newPlayer) {
  newPlayer.volume = oldPlayer.volume;
  newPlayer.playbackRate = oldPlayer.playbackRate;
  for (const [index, track] of [...newPlayer.textTracks].entries()) {
    track.mode = oldPlayer.textTracks[index].mode;
  }
}

// Starts a player, and waits until its position really advances.
async function startPlayback(newPlayer) {
  const startTime = newPlayer.currentTime;
  newPlayer.play().catch(() => {});
  while (newPlayer.currentTime === startTime) await waitForEvent(newPlayer, "timeupdate");
}

function waitForEvent(target, type) {
  return new Promise((resolve) => target.addEventListener(type, resolve, { once: true }));
}
