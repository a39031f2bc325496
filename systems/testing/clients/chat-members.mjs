// Checks how Bob can defend himself against a stranger on the chat's page: he can tell a group from
// a user, see its members, block its owner, and leave it.
import assert from "node:assert/strict";
import { contentWidth, open } from "./browser.mjs";

const [url, screenshotFolder] = process.argv.slice(2);

async function post(authorization, path, body) {
  const response = await fetch(url + path, {
    method: "POST",
    headers: { authorization },
    body: JSON.stringify(body),
  });
  return { status: response.status, ...(await response.json()) };
}

// Eve creates a group named "ada", to make Bob think that its messages come from Ada.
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
const bobsPreviews = () => bob.locator("nav button small").allTextContents();

async function saveScreenshot(name) {
  if (screenshotFolder) await page.screenshot({ path: `${screenshotFolder}/${name}.png` });
}

async function sendMessage(phone, text) {
  await phone.getByPlaceholder("Message").fill(text);
  await page.keyboard.press("Enter");
}

// The list shows the last message of each conversation, newest first, and marks Eve's group as a
// group.
await press(bob, "All conversations");
await ada.getByPlaceholder("Message").fill("Are you on the train yet?");
// The focused row must keep the keyboard focus when a new message redraws the list.
await bob.locator("nav button", { hasNotText: "Group" }).focus();
await ada.locator(".write").evaluate((form) => form.requestSubmit());
await bob.locator("nav :focus").getByText("Are you on the train yet?").waitFor();
assert.deepEqual(await bobsPreviews(), ["Are you on the train yet?", "Group · No messages yet"]);
await saveScreenshot("list");

// Bob blocks the group's owner and leaves. Eve can then no longer start a conversation with him.
await press(bob, /Group/);
await bob.getByText("Group of eve").waitFor();
await press(bob, "Members");
await bob.getByText("2 members").waitFor();
await press(bob, "Block eve");
await bob.getByText("owner · blocked").waitFor();
assert.equal((await post(eve, "/conversations", { members: ["bob"] })).status, 403);
await saveScreenshot("members");
await press(bob, "Leave group");
await bob.getByText("Conversations", { exact: true }).waitFor();
assert.deepEqual(await bobsPreviews(), ["Are you on the train yet?"]);

// Blocking Ada closes their direct conversation until Bob unblocks her in his settings.
await press(bob, /Are you on the train/);
await press(bob, "Details");
await press(bob, "Block ada");
await bob.getByRole("button", { name: "Unblock ada" }).waitFor();
await press(bob, "Back");
await bob.getByText("You have blocked this user.").waitFor();
// Ada goes back to the list before the server refuses her message. The text must return as the
// draft of the conversation in which she wrote it.
await ada.getByPlaceholder("Message").fill("Hello?");
await ada.evaluate((phone) => {
  phone.querySelector(".send").click();
  phone.querySelector(".back").click();
});
await ada.getByText("one of you has blocked the other").waitFor();
assert.equal(await ada.getByPlaceholder("Message").inputValue(), "");
await press(ada, /Are you on the train/);
assert.equal(await ada.getByPlaceholder("Message").inputValue(), "Hello?");
await saveScreenshot("blocked");
await press(bob, "All conversations");
await press(bob, "Settings");
await press(bob, "Unblock ada");
await bob.getByRole("button", { name: "Unblock ada" }).waitFor({ state: "detached" });
// In the same settings, Bob allows the group "ada", which he has left, to add him again.
await press(bob, "Allow ada");
await bob.getByText("Groups that you have left").waitFor({ state: "detached" });
await press(bob, "Back");
await sendMessage(ada, "Hello again");
await bob.locator("nav").getByText("Hello again").waitFor();

// Ada deletes an upload.
await ada
  .locator("[type=file]")
  .setInputFiles({ name: "a.png", mimeType: "image/png", buffer: await page.screenshot() });
await ada.locator("img[src]").waitFor();
await press(ada, "All conversations");
await press(ada, "Settings");
await ada.getByText("Your uploads").waitFor();
await saveScreenshot("settings");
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
await saveScreenshot("phone-members");
assert.equal(await contentWidth(page), 375);
await press(ada, "Remove bob");
await bob.getByText("Masons").waitFor({ state: "detached" });

await browser.close();
console.log("passed");
