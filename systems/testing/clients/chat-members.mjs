// Bob defends himself on the chat's page: he tells a group from a user, sees its members, blocks its owner, and leaves.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";

const [url, pictures] = process.argv.slice(2);
async function post(authorization, path, body) {
  const response = await fetch(url + path, {
    method: "POST",
    headers: { authorization },
    body: JSON.stringify(body),
  });
  return { status: response.status, ...(await response.json()) };
}
const operator = `Basic ${btoa("ada:secret")}`;
const eve = `Bearer ${(await post(operator, "/accounts", { name: "eve" })).token}`;
await post(eve, "/conversations", { title: "ada", members: ["bob"] });

const { browser, page } = await open(url);
page.on("dialog", (dialog) => dialog.accept());
await page.getByLabel("Name").fill("ada");
await page.getByLabel("Password").fill("secret");
await page.getByRole("button", { name: "Sign in" }).click();
const [ada, bob] = [0, 1].map((index) => page.locator(".phone").nth(index));
const press = (phone, name) =>
  phone.getByRole("button", { name, exact: typeof name === "string" }).click();
const rows = () => bob.locator("nav button small").allTextContents();
const picture = (name) => pictures && page.screenshot({ path: `${pictures}/${name}.png` });
async function say(phone, text) {
  await phone.getByPlaceholder("Message").fill(text);
  await page.keyboard.press("Enter");
}

// The list shows the last line, newest first, and marks the group that has the name of a user.
await press(bob, "All conversations");
await ada.getByPlaceholder("Message").fill("Are you on the train yet?");
// A row keeps the keyboard focus when a message arrives.
await bob.locator("nav button", { hasNotText: "Group" }).focus();
await ada.locator(".write").evaluate((form) => form.requestSubmit());
await bob.locator("nav :focus").getByText("Are you on the train yet?").waitFor();
assert.deepEqual(await rows(), ["Are you on the train yet?", "Group · No messages yet"]);
await picture("list");

await press(bob, /Group/);
await bob.getByText("Group of eve").waitFor();
await press(bob, "Members");
await bob.getByText("2 members").waitFor();
await press(bob, "Block eve");
await bob.getByText("owner · blocked").waitFor();
assert.equal((await post(eve, "/conversations", { members: ["bob"] })).status, 403);
await picture("members");
await press(bob, "Leave group");
await bob.getByText("Conversations", { exact: true }).waitFor();
assert.deepEqual(await rows(), ["Are you on the train yet?"]);

// A block closes the direct conversation, until Bob lifts it in his settings.
await press(bob, /Are you on the train/);
await press(bob, "Details");
await press(bob, "Block ada");
await bob.getByRole("button", { name: "Unblock ada" }).waitFor();
await press(bob, "Back");
await bob.getByText("You have blocked this user.").waitFor();
// Ada leaves before her message is refused. Its text returns to its own conversation.
await ada.getByPlaceholder("Message").fill("Hello?");
await ada.evaluate((phone) =>
  [".send", ".back"].forEach((button) => phone.querySelector(button).click()),
);
await ada.getByText("one of you has blocked the other").waitFor();
assert.equal(await ada.getByPlaceholder("Message").inputValue(), "");
await press(ada, /Are you on the train/);
assert.equal(await ada.getByPlaceholder("Message").inputValue(), "Hello?");
await picture("blocked");
await press(bob, "All conversations");
await press(bob, "Settings");
await press(bob, "Unblock ada");
await bob.getByRole("button", { name: "Unblock ada" }).waitFor({ state: "detached" });
// There, he also allows Eve to add him again.
await press(bob, "Allow ada");
await bob.getByText("Groups that you have left").waitFor({ state: "detached" });
await press(bob, "Back");
await say(ada, "Hello again");
await bob.locator("nav").getByText("Hello again").waitFor();

// Ada deletes an upload.
await ada
  .locator("[type=file]")
  .setInputFiles({ name: "a.png", mimeType: "image/png", buffer: await page.screenshot() });
await ada.locator("img[src]").waitFor();
await press(ada, "All conversations");
await press(ada, "Settings");
await ada.getByText("Your uploads").waitFor();
await picture("settings");
await press(ada, "Delete image/png");
await ada.getByText("Your uploads: 0 kB").waitFor();
await press(ada, "Back");

// The owner of a group adds and removes members.
await ada.getByLabel("Names").fill("eve");
await ada.getByLabel("Title").fill("Masons");
await press(ada, "Start a conversation");
await press(ada, "Members");
await ada.getByLabel("New member").fill("bob");
await press(ada, "Add member");
await ada.getByText("3 members").waitFor();
await bob.getByText("Masons").waitFor();
await page.setViewportSize({ width: 375, height: 740 });
await picture("phone-members");
assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375);
await press(ada, "Remove bob");
await bob.getByText("Masons").waitFor({ state: "detached" });

await browser.close();
console.log("passed");
