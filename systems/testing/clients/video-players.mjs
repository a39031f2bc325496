// Plays videos to their end with hls.js, dash.js, and Shaka Player (in both formats), on a page of another origin.
//
// Nothing repeats, and no step has a short deadline, so none depends on the speed of the machine.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { open } from "./browser.mjs";

const [url, ...ids] = process.argv.slice(2);
const site = createServer((_, response) =>
  response.setHeader("content-type", "text/html").end("<body></body>"),
);
await once(site.listen(0, "127.0.0.1"), "listening");
const { browser, page } = await open(`http://127.0.0.1:${site.address().port}`);
for (const script of [
  "hls.js/dist/hls.min.js",
  "dashjs/dist/modern/umd/dash.all.min.js",
  "shaka-player/dist/shaka-player.compiled.js",
]) {
  await page.addScriptTag({ path: `node_modules/${script}` });
}

// Runs in the page. Returns what a viewer has seen at the end, or the error.
async function play([name, source]) {
  const video = document.body.appendChild(
    Object.assign(document.createElement("video"), { muted: true, width: 64 }),
  );
  const { promise: ended, resolve: end } = Promise.withResolvers();
  const event = (type) =>
    new Promise((resolve) => video.addEventListener(type, resolve, { once: true }));

  const players = {
    "hls.js": () => {
      const player = new Hls();
      player.on(Hls.Events.ERROR, (_, error) => error.fatal && end(error.details));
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
      // Otherwise, it prefers the language of the previous video.
      player.updateSettings({ streaming: { lastMediaSettingsCachingInfo: { enabled: false } } });
      player.on("error", ({ error }) => end(error.message));
      // If it sees the end before the browser does, it pauses the video, and the browser's event never comes.
      player.on("playbackEnded", () => end());
      player.initialize(video, source, false);
      return {
        player,
        audio: () => player.getCurrentTrackFor("audio")?.lang,
        texts: () => player.getTracksFor("text"),
      };
    },
    "Shaka Player": () => {
      const player = new shaka.Player();
      player.addEventListener("error", ({ detail }) => end(`error ${detail.code}`));
      player
        .attach(video)
        .then(() => player.load(source))
        .catch((error) => end(`error ${error.code}`));
      return {
        player,
        audio: () => player.getAudioTracks().find((track) => track.active)?.language,
        texts: () => player.getTextTracks(),
      };
    },
  };
  const { player, audio, texts } = players[name]();

  event("loadeddata")
    .then(() => Object.assign(video, { playbackRate: 4 }).play())
    .catch(() => {});
  event("ended").then(() => end());
  event("error").then(() => end(video.error.message));
  setTimeout(() => end(`stalled at ${video.currentTime} of ${video.duration} s`), 90_000);
  const error = await ended;

  // Unlike `currentTime`, this does not count a jump to the end.
  const position = video.played.length > 0 ? video.played.end(video.played.length - 1) : 0;
  const seen = error
    ? { error }
    : { position, height: video.videoHeight, audio: audio(), subtitles: texts().length };
  await player.destroy();
  video.remove();
  return seen;
}

async function check(id) {
  const video = await (await fetch(`${url}/videos/${id}`)).json();
  const { seconds, audio, subtitles } = video.media;

  const plays = [
    ["hls.js", "hls"],
    ["dash.js", "dash"],
    ["Shaka Player", "hls"],
    ["Shaka Player", "dash"],
  ];
  await Promise.all(
    plays.map(async ([name, format]) => {
      const seen = await page.evaluate(play, [name, url + video[format]]);
      const context = `${name} with ${format}, "${video.title}" of ${seconds} s: ${JSON.stringify(seen)}`;
      // The reordering of frames delays the picture by up to two frames of 0.2 s.
      assert.ok(Math.abs(seen.position - seconds) < 0.5 && seen.height > 0, context);
      assert.equal(seen.subtitles, subtitles.length, context);
      if (audio.length > 1)
        assert.deepEqual(
          Intl.getCanonicalLocales(seen.audio),
          Intl.getCanonicalLocales(audio[0]),
          context,
        );
    }),
  );
}

// Three videos play at a time.
const waiting = ids.values();
await Promise.all(
  [1, 2, 3].map(async () => {
    for (const id of waiting) await check(id);
  }),
);
await browser.close();
site.close();
console.log("passed");
