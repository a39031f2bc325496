// Measures the time to the first frame in Chromium's own player, and counts its stalls.
import { open } from "./browser.mjs";

// Runs in the page. Plays a video to its end, and returns a line with the measurements.
async function measurePlayback(src) {
  const video = document.createElement("video");
  Object.assign(video, { muted: true, autoplay: true, width: 1000 });

  const start = performance.now();
  const heights = new Set();
  let firstFrameMs;
  let stalls = 0;
  video.requestVideoFrameCallback(() => {
    firstFrameMs = Math.round(performance.now() - start);
  });
  video.onwaiting = () => {
    if (video.currentTime > 0) stalls++;
  };
  video.ontimeupdate = () => heights.add(`${video.videoHeight}p`);

  await new Promise((resolve, reject) => {
    video.onended = resolve;
    video.onerror = reject;
    video.src = src;
    document.body.replaceChildren(video);
  });
  return `first picture after ${firstFrameMs} ms, ${stalls} stalls, ${[...heights].join(" and ")}`;
}

const [url, id] = process.argv.slice(2);
const { hls } = await (await fetch(`${url}/videos/${id}`)).json();
const { browser, page } = await open(`${url}/status`);

console.log(`1 Mbit/s: ${await page.evaluate(measurePlayback, `/kbit/1000${hls}`)}`);
console.log(`100 Mbit/s: ${await page.evaluate(measurePlayback, hls)}`);
await browser.close();
