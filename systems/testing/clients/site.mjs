// Websites with names of their own on plain HTTP, to which browsers send no `Sec-Fetch-Site`.
import { once } from "node:events";
import { createServer } from "node:http";
import { open } from "./browser.mjs";

// Returns a URL of this machine under a name that ends with `.test`.
export const named = (url, name) => url.replace("127.0.0.1", name);

// Serves the same HTML under `http://shop.test` and `http://evil.test`, and opens a browser that is not a robot.
export async function site(html) {
  const server = createServer((_, response) => response.setHeader("content-type", "text/html; charset=utf-8").end(`<!doctype html>${html}`));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const own = `127.0.0.1:${server.address().port}`;
  const names = `MAP shop.test ${own}, MAP evil.test ${own}, MAP *.test 127.0.0.1`;
  return open("about:blank", [`--host-resolver-rules=${names}`, "--no-proxy-server", "--user-agent=Mozilla/5.0 Chrome/140"]);
}

// Saves screenshots of a page for a desktop and for a phone in dark mode, if `PICTURES` names a directory.
export async function pictures(page, name) {
  if (!process.env.PICTURES) return;
  for (const [width, colorScheme] of [[380, "dark"], [1100, "light"]]) {
    await page.setViewportSize({ width, height: 760 });
    await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    await page.screenshot({ path: `${process.env.PICTURES}/${name}-${colorScheme}.png` });
  }
}
