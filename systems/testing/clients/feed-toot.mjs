// Uses the news feed with toot, which logs in through the browser.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "./browser.mjs";

const { host } = new URL(process.argv[2]);
const folder = mkdtempSync(join(tmpdir(), "toot-"));
process.on("exit", () => rmSync(folder, { recursive: true }));
const options = { env: { PATH: process.env.PATH, XDG_CONFIG_HOME: folder }, encoding: "utf8" };
const toot = (...words) => execFileSync("toot", words, options);

const login = spawn("toot", ["login", "--instance", host, "--disable-https"], options);
let output = "";
const link = await new Promise((resolve) =>
  login.stdout.on("data", (text) => {
    const found = (output += text).match(/(http\S+authorize\S+)\n/);
    if (found) resolve(found[1]);
  }),
);
const { browser, page } = await open(link);
await page.fill("[name=name]", "bob");
await page.fill("[name=password]", "secret");
await page.keyboard.press("Enter");
await page.getByText("It can read, post, delete, like, and follow as bob").waitFor();
await page.click("#allow");
login.stdin.end(`n\n${await page.locator("#code:visible").textContent()}\n`);
assert.equal((await once(login, "exit"))[0], 0, output);
await browser.close();

const [id] = toot("post", "Hello from toot", "--media", "../../feed/web/avatar.png").match(
  /(?<=#post=)\d+/,
);
assert.match(toot("timeline", "--count", "1"), /@bob[^]*Hello from toot[^]*\/media\//);

const password = { ...options, input: "secret" };
execFileSync(
  "toot",
  ["login_cli", "--instance", host, "--disable-https", "--email", "ada"],
  password,
);
toot("favourite", id);

// Each start of toot takes about a second, and the tests of the other clients also cover these routes.
if (process.env.VOUSSOIR_LONG) {
  toot("reblog", id);
  toot("post", "An answer", "--reply-to", id);
  assert.match(toot("thread", id), /Hello from toot[^]*An answer/);
  toot("activate", `bob@${host}`);
  assert.match(toot("whoami"), /@bob/);
  assert.match(toot("notifications"), /mentioned[^]*reblogged[^]*favourited/);
  toot("delete", id);
  assert.doesNotMatch(toot("timeline"), /Hello from toot/);

  toot("unfollow", "ada");
  assert.match(toot("whois", "ada"), /Followers: 119/);
  toot("follow", `ada@${host}`);
  assert.match(toot("whois", "ada"), /Followers: 120/);

  // toot offers further pages only in a terminal.
  const inTerminal = "import pty; pty.spawn(['toot', 'timeline', '--count', '3', '--no-color'])";
  const ids = (text) => text.match(/(?<=ID )\d+/g);
  const paged = ids(execFileSync("python3", ["-c", inTerminal], { ...options, input: "y\nn\n" }));
  assert.equal(paged.length, 6);
  assert.deepEqual(paged, ids(toot("timeline", "--count", "6")));
}
console.log("passed");
