// Watches the sample video as a guest, on a server without ffmpeg, and moves the bandwidth slider.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";
import { waitForVideo } from "./video.mjs";

const [url] = process.argv.slice(2);
const { browser, page } = await open(url);
page.setDefaultTimeout(90_000);
await page.getByText("apt install ffmpeg").waitFor();
await waitForVideo(page, (video) => {
  // Chromium takes a busy machine for a slow connection. It then buffers the whole clip in 360p and
  // never switches, so reload the video if that happens.
  if (video.videoHeight === 360 && video.currentTime > 8) video.load();
  return video.videoHeight === 720 && !video.paused;
});

// Changing the bandwidth must not pause playback, so count how often the video is seen paused.
await page.evaluate(() => {
  window.stops = 0;
  setInterval(() => {
    if (document.querySelector("video:last-child").paused) window.stops++;
  }, 20);
});
await page.getByRole("slider").press("Home");
await page.getByText("80 kbit/s").first().waitFor();
await waitForVideo(
  page,
  (video) =>
    video.src.includes("/kbit/80/") && video.videoHeight === 360 && video.played.length > 0,
);
// Chromium starts each playlist in 360p, so wait 8 s to see which quality it really chooses.
await waitForVideo(page, (video) => video.played.end(0) > 8);
assert.equal(await page.locator("video").evaluate((video) => video.videoHeight), 360);
assert.equal(await page.evaluate(() => stops), 0);

// Changing the language replaces the player. The new player must keep showing the subtitles.
await page.locator("video").evaluate((video) => {
  video.textTracks[1].mode = "showing";
});
const germanSound = page.waitForResponse(/\/3-[1-9]\.m4s$/);
await page.getByLabel("Language of the sound").press("ArrowDown");
await germanSound;
await waitForVideo(
  page,
  (video) =>
    video.src.endsWith("master-1.m3u8") &&
    video.textTracks[1].activeCues?.[0]?.text.match(/Regler|gröber/),
);

// A browser that cannot play HLS gets a plain MP4 file with sound.
await page.addInitScript(() => {
  HTMLMediaElement.prototype.canPlayType = () => "";
});
await page.reload();
await waitForVideo(
  page,
  (video) =>
    video.src.endsWith("plain.mp4") &&
    video.currentTime > 0.5 &&
    video.webkitAudioDecodedByteCount > 0,
);
await browser.close();
console.log("passed");
