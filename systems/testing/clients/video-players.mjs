// Plays videos to their end on a page of another origin, with hls.js, dash.js, and Shaka Player,
// which plays both HLS and DASH.
//
// No step is retried or has a short deadline, so the result does not depend on the machine's speed.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { open } from "./browser.mjs";

const [url, ...ids] = process.argv.slice(2);
const otherSite = createServer((_, response) =>
  response.setHeader("content-type", "text/html").end("<body></body>"),
);
await once(otherSite.listen(0, "127.0.0.1"), "listening");
const { browser, page } = await open(`http://127.0.0.1:${otherSite.address().port}`);
for (const script of [
  "hls.js/dist/hls.min.js",
  "dashjs/dist/modern/umd/dash.all.min.js",
  "shaka-player/dist/shaka-player.compiled.js",
]) {
  await page.addScriptTag({ path: `node_modules/${script}` });
}

// Plays a video with one player, and returns either what the viewer has seen at the end, or the
// error. Playwright runs this function in the page, so it cannot use anything else in this file.
async function playToEnd([name, source]) {
  const video = document.body.appendChild(
    Object.assign(document.createElement("video"), { muted: true, width: 64 }),
  );
  const { promise: ended, resolve: finish } = Promise.withResolvers();
  const nextEvent = (type) =>
    new Promise((resolve) => video.addEventListener(type, resolve, { once: true }));

  const players = {
    "hls.js": () => {
      const player = new Hls();
      player.on(Hls.Events.ERROR, (_, error) => {
        if (error.fatal) finish(error.details);
      });
      player.loadSource(source);
      player.attachMedia(video);
      return {
        player,
        audio: () => player.audioTracks[player.audioTrack]?.lang,
        texts: () => player.subtitleTracks,
      };
    },
    "dash.js": () => {
      const player = dashjs.MediaPlayer().create();
      // Turn this cache off, or dash.js would prefer the language of the previous video.
      player.updateSettings({ streaming: { lastMediaSettingsCachingInfo: { enabled: false } } });
      player.on("error", ({ error }) => finish(error.message));
      // If dash.js detects the end before the browser does, it pauses the video, and the browser's
      // `ended` event never comes.
      player.on("playbackEnded", () => finish());
      player.initialize(video, source, false);
      return {
        player,
        audio: () => player.getCurrentTrackFor("audio")?.lang,
        texts: () => player.getTracksFor("text"),
      };
    },
    "Shaka Player": () => {
      const player = new shaka.Player();
      player.addEventListener("error", ({ detail }) => finish(`error ${detail.code}`));
      player
        .attach(video)
        .then(() => player.load(source))
        .catch((error) => finish(`error ${error.code}`));
      return {
        player,
        audio: () => player.getAudioTracks().find((track) => track.active)?.language,
        texts: () => player.getTextTracks(),
      };
    },
  };
  const { player, audio, texts } = players[name]();

  nextEvent("loadeddata")
    .then(() => Object.assign(video, { playbackRate: 4 }).play())
    .catch(() => {});
  nextEvent("ended").then(() => finish());
  nextEvent("error").then(() => finish(video.error.message));
  setTimeout(() => finish(`stalled at ${video.currentTime} of ${video.duration} s`), 90_000);
  const error = await ended;

  // Use `played`, because `currentTime` would also count a jump to the end as playback.
  const position = video.played.length > 0 ? video.played.end(video.played.length - 1) : 0;
  const result = error
    ? { error }
    : { position, height: video.videoHeight, audio: audio(), subtitles: texts().length };
  await player.destroy();
  video.remove();
  return result;
}

async function checkVideo(id) {
  const video = await (await fetch(`${url}/videos/${id}`)).json();
  const { seconds, audio, subtitles } = video.media;

  const combinations = [
    ["hls.js", "hls"],
    ["dash.js", "dash"],
    ["Shaka Player", "hls"],
    ["Shaka Player", "dash"],
  ];
  await Promise.all(
    combinations.map(async ([name, format]) => {
      const result = await page.evaluate(playToEnd, [name, url + video[format]]);
      const description = `${name} with ${format}, "${video.title}" of ${seconds} s`;
      const context = `${description}: ${JSON.stringify(result)}`;

      // Allow half a second of difference, because frame reordering delays the picture by up to two
      // frames of 0.2 s each.
      assert.ok(Math.abs(result.position - seconds) < 0.5 && result.height > 0, context);
      assert.equal(result.subtitles, subtitles.length, context);
      if (audio.length > 1)
        assert.deepEqual(
          Intl.getCanonicalLocales(result.audio),
          Intl.getCanonicalLocales(audio[0]),
          context,
        );
    }),
  );
}

// Play three videos at a time. The three loops take their ids from one shared iterator.
const remainingIds = ids.values();
await Promise.all(
  [1, 2, 3].map(async () => {
    for (const id of remainingIds) await checkVideo(id);
  }),
);
await browser.close();
otherSite.close();
console.log("passed");
