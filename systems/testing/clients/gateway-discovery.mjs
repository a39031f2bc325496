// Watches the dashboard of a gateway while its only server registers, gets requests, and leaves.
import { open } from "./browser.mjs";

const [url, gateway, token, port] = process.argv.slice(2);
const { browser, page } = await open(url);
const callRegistry = (method) =>
  fetch(`${url}/services/default/a`, {
    method,
    headers: { authorization: `Bearer ${token}` },
    body: `{"port":${port}}`,
  });
const server = page.locator('[data-id="default.a"]');

await page.getByText("0 requests").waitFor();
const traffic = setInterval(() => fetch(gateway), 20);
await callRegistry("PUT");
await server
  .locator("[data-f=rate]")
  .getByText(/^[1-9]/)
  .waitFor();
await callRegistry("DELETE");
await server.waitFor({ state: "detached" });
// The diagram still shows requests on their way to the removed server. Let it draw two more frames,
// which must not throw an exception.
await page.evaluate(
  () => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))),
);
clearInterval(traffic);
await browser.close();
console.log("passed");
