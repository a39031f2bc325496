// Watches the sample as a guest, on a server without ffmpeg, and moves the slider.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";
import { until } from "./video.mjs";

const [url] = process.argv.slice(2);
const { browser, page } = await open(url);
page.setDefaultTimeout(90_000);
await page.getByText("apt install ffmpeg").waitFor();
await until(page, (video) => {
  // To Chromium, a busy machine is a slow line. It then buffers the whole clip in 360p, and would never choose again.
  if (video.videoHeight === 360 && video.currentTime > 8) video.load();
  return video.videoHeight === 720 && !video.paused;
});

await page.evaluate(() => {
  window.stops = 0;
  setInterval(() => (stops += document.querySelector("video:last-child").paused), 20);
});
await page.getByRole("slider").fill("0");
await page.getByText("80 kbit/s").first().waitFor();
await until(
  page,
  (video) =>
    video.src.includes("/kbit/80/") && video.videoHeight === 360 && video.played.length > 0,
);
// Chromium begins each playlist with 360p, so only the later seconds show its choice.
await until(page, (video) => video.played.end(0) > 8);
assert.equal(await page.locator("video").evaluate((video) => video.videoHeight), 360);
assert.equal(await page.evaluate(() => stops), 0);

// The new language brings a new player, which keeps the subtitles.
await page.locator("video").evaluate((video) => (video.textTracks[1].mode = "showing"));
const germanSound = page.waitForResponse(/\/3-[1-9]\.m4s$/);
await page.getByLabel("Language of the sound").selectOption({ label: "German" });
await germanSound;
await until(
  page,
  (video) =>
    video.src.endsWith("master-1.m3u8") &&
    video.textTracks[1].activeCues?.[0]?.text.match(/Regler|gröber/),
);

await page.addInitScript(() => (HTMLMediaElement.prototype.canPlayType = () => ""));
await page.reload();
await until(
  page,
  (video) =>
    video.src.endsWith("plain.mp4") &&
    video.currentTime > 0.5 &&
    video.webkitAudioDecodedByteCount > 0,
);
await browser.close();
console.log("passed");
