// Plays a silent video, and the sample in its second language, with hls.js and dash.js on a page of another origin.
//
// The language is chosen before the start, and nothing repeats, so no step depends on the speed of the machine. dash.js
// loses subtitles that are chosen while others load, and it may stop at the end of a video that should repeat.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { open } from "./browser.mjs";
import { until } from "./video.mjs";

const [url, silentId] = process.argv.slice(2);
const site = createServer((_, response) => response.setHeader("content-type", "text/html").end("<video muted></video>"));
await once(site.listen(0, "127.0.0.1"), "listening");
const { browser, page } = await open(`http://127.0.0.1:${site.address().port}`);
page.setDefaultTimeout(90_000);
const [sample, silent] = await Promise.all(["sample", silentId].map(async id => (await fetch(`${url}/videos/${id}`)).json()));

const players = {
  hls: {
    script: "node_modules/hls.js/dist/hls.min.js",
    load: source => {
      window.player = new Hls({ audioPreference: { lang: "deu" }, subtitlePreference: { lang: "deu" } });
      player.loadSource(source);
      player.attachMedia(document.querySelector("video"));
    },
    languages: () => [player.audioTracks, player.subtitleTracks].map(tracks => tracks.map(track => track.lang)),
  },
  dash: {
    script: "node_modules/dashjs/dist/modern/umd/dash.all.min.js",
    load: source => {
      window.player = dashjs.MediaPlayer().create();
      player.initialize(document.querySelector("video"), null, false);
      for (const kind of ["audio", "text"]) player.setInitialMediaSettingsFor(kind, { lang: "de" });
      player.attachSource(source);
    },
    languages: () => ["audio", "text"].map(kind => player.getTracksFor(kind).map(track => track.lang)),
  },
};

// Loads a video, waits for some of its files, and plays its first second.
async function play({ script, load }, path, files = []) {
  await page.reload();
  await page.addScriptTag({ path: script });
  const downloads = files.map(async file => (await page.waitForResponse(`**/${file}`)).finished());
  await Promise.all([page.evaluate(load, url + path), ...downloads]);
  await until(page, video => video.readyState >= video.HAVE_CURRENT_DATA);
  await page.locator("video").evaluate(video => video.play());
  await until(page, video => video.currentTime > 1 && video.videoHeight > 0);
}

for (const [format, player] of Object.entries(players)) {
  await play(player, silent[format]);
  await play(player, sample[format], ["3-1.m4s", "subtitles-1.vtt"]);
  await until(page, video => video.webkitAudioDecodedByteCount > 0);
  await until(page, video => [...video.textTracks].some(track => [...track.cues ?? []].some(cue => /Regler|gröber/.test(cue.text))));
  const canonical = (await page.evaluate(player.languages)).map(Intl.getCanonicalLocales);
  assert.deepEqual(canonical, [["en", "de"], ["en", "de"]], format);
}
await browser.close();
site.close();
console.log("passed");
