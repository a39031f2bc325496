// Uses the news feed with toot, a command-line client for Mastodon that logs in through the
// browser.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { open } from "./browser.mjs";
import { pressImpatiently, signIn } from "./person.mjs";

const { host } = new URL(process.argv[2]);
const folder = mkdtempSync(join(tmpdir(), "toot-"));
process.on("exit", () => rmSync(folder, { recursive: true }));
const options = { env: { PATH: process.env.PATH, XDG_CONFIG_HOME: folder }, encoding: "utf8" };
const toot = (...words) => execFileSync("toot", words, options);

const login = spawn("toot", ["login", "--instance", host, "--disable-https"], options);
let output = "";
const link = await new Promise((resolve) =>
  login.stdout.on("data", (text) => {
    output += text;
    const found = output.match(/(http\S+authorize\S+)\n/);
    if (found) resolve(found[1]);
  }),
);

const { browser, page } = await open(link);
await signIn(page, "bob");
await page.getByText("It can read, post, delete, like, and follow as bob").waitFor();

// If the request fails, the page says so, and the user can try again.
await page.route(/oauth\/authorize/, (route) => route.abort(), { times: 1 });
await page.click("#allow");
await page.getByText("The service does not answer.").waitFor();
await pressImpatiently(page.locator("#allow"), "POST", /oauth\/authorize/);

// Answer toot's two prompts: do not open a browser, and here is the authorization code.
const code = await page.locator("#code:visible").textContent();
login.stdin.end(`n\n${code}\n`);
assert.equal((await once(login, "exit"))[0], 0, output);
await browser.close();

const postOutput = toot("post", "Hello from toot", "--media", "../../feed/web/avatar.png");
const [id] = postOutput.match(/(?<=#post=)\d+/);
assert.match(toot("timeline", "--count", "1"), /@bob[^]*Hello from toot[^]*\/media\//);

const optionsWithPassword = { ...options, input: "secret" };
execFileSync(
  "toot",
  ["login_cli", "--instance", host, "--disable-https", "--email", "ada"],
  optionsWithPassword,
);
toot("favourite", id);

// The remaining commands only run in the long run, because each start of toot takes about a second,
// and the tests of the other clients also cover these routes.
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

  // toot only offers to show the next page in a terminal, so run it in a pseudoterminal.
  const runInTerminal = "import pty; pty.spawn(['toot', 'timeline', '--count', '3', '--no-color'])";
  const findPostIds = (text) => text.match(/(?<=ID )\d+/g);
  const pagedIds = findPostIds(
    execFileSync("python3", ["-c", runInTerminal], { ...options, input: "y\nn\n" }),
  );
  assert.equal(pagedIds.length, 6);
  assert.deepEqual(pagedIds, findPostIds(toot("timeline", "--count", "6")));
}
console.log("passed");
