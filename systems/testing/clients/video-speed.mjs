// Measures the time to the first frame in Chromium's own player, and counts its stalls.
import { open } from "./browser.mjs";

const [url, id] = process.argv.slice(2);
const { hls } = await (await fetch(`${url}/videos/${id}`)).json();
const { browser, page } = await open(`${url}/status`);
for (const prefix of ["/kbit/1000", ""]) {
  const report = await page.evaluate(
    (src) =>
      new Promise((resolve, onerror) => {
        const video = Object.assign(document.createElement("video"), {
          muted: true,
          autoplay: true,
          width: 1000,
          onerror,
        });
        const [start, heights] = [performance.now(), new Set()];
        let first;
        let stalls = 0;
        video.requestVideoFrameCallback(() => (first = Math.round(performance.now() - start)));
        video.onwaiting = () => (stalls += video.currentTime > 0);
        video.ontimeupdate = () => heights.add(`${video.videoHeight}p`);
        video.onended = () =>
          resolve(
            `first picture after ${first} ms, ${stalls} stalls, ${[...heights].join(" and ")}`,
          );
        document.body.replaceChildren(Object.assign(video, { src }));
      }),
    prefix + hls,
  );
  console.log(`${prefix ? "1 Mbit/s" : "100 Mbit/s"}: ${report}`);
}
await browser.close();
