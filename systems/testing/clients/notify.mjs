// Starts notify as a new user would, and breaks and repairs its providers in a browser.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { open } from "./browser.mjs";

const [program, data, pictures] = process.argv.slice(2);
const node = spawn(program, ["--listen", "127.0.0.1:0", "--data", data], {
  stdio: ["ignore", "pipe", "inherit"],
});
process.on("exit", () => node.kill("SIGKILL"));
let printed = "";
for await (const line of createInterface(node.stdout)) {
  printed += `${line}\n`;
  if (line.startsWith("ready on")) break;
}
const link = printed.match(/sign in as ada: (.*)/)[1];
const { browser, page } = await open(link);
const sees = (where, text) => page.locator(where).getByText(text).first().waitFor();
const provider = (name) => `#providers .row:has-text("${name}")`;
async function press(name, button, next) {
  await page.locator(provider(name)).getByRole("button", { name: button }).click();
  await sees(`${provider(name)} :focus`, next);
}

await sees("header", "live");
await page.click("#shipped");
await sees("#phone", "via push-1");
await sees("#phone", "via sms-1");
await sees("#mail", "Hello Ada");
await sees("#app", "is on its way");

await press("sms-1", "Break", "Repair");
await page.click("#shipped");
await sees(provider("sms-1"), /breaker (half-)?open/);
await sees("#phone", "via sms-2");

await press("sms-2", "Break", "Repair");
await page.click("#code");
await sees("#dead", "2 attempts");
await sees("#dead", "sms-2: broken");
await press("sms-2", "Repair", "Break");
if (pictures) {
  await page.screenshot({ path: `${pictures}/notify.png`, fullPage: true, animations: "disabled" });
  await page.setViewportSize({ width: 390, height: 800 });
  await page.emulateMedia({ colorScheme: "dark" });
  await page.screenshot({
    path: `${pictures}/notify-phone.png`,
    fullPage: true,
    animations: "disabled",
  });
}
await page.click("#dead button");
await sees("#phone", "Your sign-in code");

await page.route(/\/sse/, (route) => route.fulfill({ status: 502 }), { times: 1 });
await page.reload();
await sees("#app", "is on its way");

const push = page.locator("#preferences .row", { hasText: "Push" });
await push.getByText("off").click();
await push
  .getByRole("button", { name: "off", pressed: true })
  .and(page.locator(":focus"))
  .waitFor();
await page.evaluate(() => fetch("/ada", { method: "POST", body: "<img src=x>" }));
await sees("#app", "<img src=x>");
await sees("#waiting", "opted out");

await page.click("#sign-out");
await sees("#sign-in", "Password");
await page.goto(link);
await sees("#sign-in", "This link has been used");
if (pictures) await page.screenshot({ path: `${pictures}/notify-sign-in.png` });
await page.fill("[name=name]", "bob");
await page.fill("[name=password]", printed.match(/password of bob: (.*)/)[1]);
await page.click("#sign-in button");
await sees("header", "live");
assert.equal(await page.locator("article").count(), 0);
assert.ok(await page.isHidden("#operator"));
await browser.close();
console.log("passed");
process.exit();
