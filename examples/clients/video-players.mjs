// Plays the sample and a silent video with hls.js and dash.js, on a page of another origin.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { open } from "./browser.mjs";
import { until } from "./video.mjs";

const [url, silentId] = process.argv.slice(2);
const site = createServer((_, response) => response.setHeader("content-type", "text/html").end("<video muted autoplay loop></video>"));
await once(site.listen(0, "127.0.0.1"), "listening");
const { browser, page } = await open(`http://127.0.0.1:${site.address().port}`);
page.setDefaultTimeout(90_000);
const [sample, silent] = await Promise.all(["sample", silentId].map(async id => (await fetch(`${url}/videos/${id}`)).json()));

const players = {
  hls: {
    script: "node_modules/hls.js/dist/hls.min.js",
    start(source) {
      window.player = new Hls();
      player.loadSource(source);
      player.attachMedia(document.querySelector("video"));
    },
    languages: () => [player.audioTracks, player.subtitleTracks].map(tracks => tracks.map(track => track.lang)),
    chooseGerman: () => { player.audioTrack = player.subtitleTrack = 1; },
  },
  dash: {
    script: "node_modules/dashjs/dist/modern/umd/dash.all.min.js",
    start(source) {
      window.player = dashjs.MediaPlayer().create();
      player.initialize(document.querySelector("video"), source, true);
    },
    languages: () => ["audio", "text"].map(kind => player.getTracksFor(kind).map(track => track.lang)),
    chooseGerman: () => { player.setCurrentTrack(player.getTracksFor("audio")[1]); player.setTextTrack(1); },
  },
};

for (const [format, { script, start, languages, chooseGerman }] of Object.entries(players)) {
  for (const video of [silent, sample]) {
    await page.reload();
    await page.addScriptTag({ path: script });
    await page.evaluate(`({ ${start} }).start(${JSON.stringify(url + video[format])})`);
    await until(page, video => video.currentTime > 1 && video.videoHeight > 0);
  }
  await until(page, video => video.webkitAudioDecodedByteCount > 0);
  const canonical = (await page.evaluate(languages)).map(Intl.getCanonicalLocales);
  assert.deepEqual(canonical, [["en", "de"], ["en", "de"]], format);
  const germanSound = page.waitForResponse(/\/3-[1-9]\.m4s$/);
  await page.evaluate(chooseGerman);
  await germanSound;
  await until(page, video => [...video.textTracks].some(track => [...track.cues ?? []].some(cue => /Regler|gröber/.test(cue.text))));
}
await browser.close();
site.close();
console.log("passed");
