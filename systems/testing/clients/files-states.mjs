// Checks that the file storage's page tells the truth about links, uploads, the history, and the
// connection. Each scene has files of its own, and a third argument selects one scene.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";
import { chooseFiles, signIn, typeInto } from "./person.mjs";

const [url, onlyScene] = process.argv.slice(2);
const { browser, page } = await open(url, [
  "--host-resolver-rules=MAP files.test 127.0.0.1",
  "--no-proxy-server",
]);
const TIMEOUT_MS = 60_000;

async function enter(tab) {
  tab.setDefaultTimeout(TIMEOUT_MS);
  await signIn(tab, "ada");
  await tab.getByText("in sync").waitFor();
}

// The second tab is not a secure context, so it uploads whole files through WebDAV's routes.
const otherTab = await browser.newPage({ reducedMotion: "reduce" });
await otherTab.goto(url.replace("127.0.0.1", "files.test"));
await enter(page);
await enter(otherTab);

const authorization = `Basic ${btoa("ada:secret")}`;
const webdav = (method, path, body) =>
  fetch(`${url}/dav${path}`, { method, body, headers: { authorization, connection: "close" } });
const contentOf = async (path) => (await webdav("GET", path)).text();
const visit = async (link) => (await fetch(link, { headers: { connection: "close" } })).status;

const entry = (name, tab = page) =>
  tab.locator("#folder .entries li", { has: tab.getByRole("link", { name, exact: true }) });
const press = (scope, name) => scope.getByRole("button", { name, exact: true }).click();
const dialog = page.locator("dialog[open]");
const notice = page.locator("#notice");
const historyRows = page.locator("aside li");

const upload = (name, text, tab = page) =>
  chooseFiles(tab.locator("#choose"), { name, mimeType: "text/plain", buffer: Buffer.from(text) });

async function share(name) {
  await press(entry(name), "Share");
  return entry(name).locator(".link a").textContent();
}

async function rename(name, newName) {
  await press(entry(name), "Rename");
  await typeInto(dialog.getByRole("textbox"), newName);
  await press(dialog, "Rename");
  await entry(newName).waitFor();
}

async function endedLinksStayDead() {
  await webdav("PUT", "/offer.txt", "public");
  const renamedLink = await share("offer.txt");
  await rename("offer.txt", "old offer.txt");
  await upload("offer.txt", "private");
  await entry("offer.txt").waitFor();
  assert.equal(await visit(renamedLink), 404);

  const deletedLink = await share("offer.txt");
  await press(entry("offer.txt"), "Delete");
  await notice.waitFor();
  await rename("old offer.txt", "offer.txt");
  assert.equal(await visit(deletedLink), 404);

  // A WebDAV client removes the file, but the page puts another one in its place.
  const mixedLink = await share("offer.txt");
  // Let the other tab catch up, or its view of the earlier deletion could pass for the next one.
  await entry("offer.txt", otherTab).getByText(new URL(mixedLink).pathname).waitFor();
  await webdav("DELETE", "/offer.txt");
  await entry("offer.txt", otherTab).waitFor({ state: "detached" });
  await entry("offer.txt").waitFor({ state: "detached" });
  await upload("offer.txt", "private", otherTab);
  await entry("offer.txt").waitFor();
  assert.equal(await visit(mixedLink), 404);
}

async function otherTabsFollowLinks() {
  await webdav("MKCOL", "/Trip");
  await entry("Trip", otherTab).waitFor();
  await share("Trip");
  await press(entry("Trip", otherTab), "Unshare");
  await entry("Trip").locator(".link").waitFor({ state: "detached" });
}

async function sharedFoldersAreMarked() {
  await webdav("MKCOL", "/Public");
  await webdav("MKCOL", "/Public/Inner");
  await webdav("PUT", "/diary.txt", "private");
  await entry("diary.txt").waitFor();
  const link = await share("Public");

  const moveWarning = dialog.getByText("This folder is shared");
  await press(entry("diary.txt"), "Move");
  await dialog.waitFor();
  assert(!(await moveWarning.isVisible()));
  await press(dialog, "Public");
  await moveWarning.waitFor();
  await press(dialog, "Move here");
  await notice.getByText("anyone with the link can read it").waitFor();

  const sign = page.getByText(`Anyone can read everything in Public at ${link}`);
  await page.goto(`${url}/#/Public/Inner`);
  await sign.waitFor();
  await page.getByRole("link", { name: "My files" }).click();
  await sign.waitFor({ state: "hidden" });

  await press(entry("Public"), "Delete");
  await notice.getByText("Deleted Public. Its links have ended").waitFor();
  await press(notice, "Undo");
  await entry("Public").waitFor();
  assert.equal(await visit(link), 404);
}

async function theNewerOfTwoOfflineUploadsWins() {
  for (const [tab, name] of [
    [page, "draft.txt"],
    [otherTab, "whole draft.txt"],
  ]) {
    await tab.context().setOffline(true);
    await upload(name, "older", tab);
    await upload(name, "newer", tab);
    await tab.context().setOffline(false);

    const finishedRows = tab.locator("#uploads li:is(.done, .failed)", { hasText: name });
    await finishedRows.nth(1).waitFor();
    assert.equal(await contentOf(`/${name}`), "newer");
  }
}

async function aFileWithAFoldersNameIsExplained() {
  await webdav("MKCOL", "/Reports");
  for (const tab of [page, otherTab]) {
    await upload("Reports", "text", tab);
    await tab.locator("#uploads li", { hasText: /a folder has this name/i }).waitFor();
  }
}

async function aRenamedFileKeepsItsHistory() {
  await webdav("PUT", "/plan.txt", "an unrelated file");
  await webdav("DELETE", "/plan.txt");
  await webdav("PUT", "/plan.txt", "first");
  await webdav("PUT", "/plan.txt", "the second");
  await entry("plan.txt").getByText("10 B").waitFor();
  await rename("plan.txt", "final.txt");
  await historyRows.first().getByText("renamed from plan.txt").waitFor();
  assert.match(await historyRows.nth(1).textContent(), /^plan.txt10 B/);

  await press(entry("final.txt"), "History");
  await page.getByText("History of final.txt").waitFor();
  await press(historyRows.filter({ hasText: "5 B" }), "Restore");
  await historyRows.nth(3).waitFor();
  assert.equal(await contentOf("/final.txt"), "first");
  assert.equal((await webdav("GET", "/plan.txt")).status, 404);

  page.once("dialog", (question) => question.accept());
  await press(page, "Purge old versions");
  await historyRows.nth(1).waitFor({ state: "detached" });
  const formerHistory = await fetch(`${url}/versions/plan.txt`, { headers: { authorization } });
  const remainingFiles = (await formerHistory.json()).filter(({ kind }) => kind === "file");
  assert.deepEqual(
    remainingFiles.map(({ size }) => size),
    ["an unrelated file".length],
  );
  await press(page, "Show all");
}

async function move(name, ...choices) {
  await press(entry(name), "Move");
  for (const choice of choices) await press(dialog, choice);
  await press(dialog, "Move here");
  await entry(name).waitFor({ state: "detached" });
}

async function purge(name) {
  await press(entry(name), "History");
  await page.getByText(`History of ${name}`).waitFor();
  page.once("dialog", (question) => question.accept());
  const isPurge = (response) => response.request().method() === "DELETE";
  await Promise.all([page.waitForResponse(isPurge), press(page, "Purge old versions")]);
  await press(page, "Show all");
}

async function uploadTwice(path) {
  await webdav("PUT", path, "first");
  await webdav("PUT", path, "the second");
}

// Returns how many versions were stored under a path, whichever file they belong to.
async function countVersionsAt(path) {
  const response = await fetch(`${url}/versions`, { headers: { authorization } });
  return (await response.json()).filter((it) => it.path === path && it.kind === "file").length;
}

async function aPurgeSparesAFormerNamesake() {
  await uploadTwice("/budget.txt");
  await rename("budget.txt", "budget-2026.txt");
  await upload("budget.txt", "new");
  await purge("budget.txt");
  assert.equal(await countVersionsAt("/budget.txt"), 3);
}

async function aMovedFileIsRestoredWhereItIs() {
  await webdav("MKCOL", "/Team");
  await uploadTwice("/Team/private.txt");
  const link = await share("Team");
  await page.goto(`${url}/#/Team`);
  await move("private.txt", "Up to My files");
  await page.getByRole("link", { name: "My files" }).click();
  await entry("private.txt").waitFor();

  const isRestore = (response) => response.request().method() === "POST";
  const firstVersion = historyRows.filter({ hasText: "Team/private.txt5 B" });
  await Promise.all([page.waitForResponse(isRestore), press(firstVersion, "Restore")]);
  assert.equal(await visit(`${link}/private.txt`), 404);
  assert.equal(await contentOf("/private.txt"), "first");
  await notice.getByText("Undo puts it into a shared folder.").waitFor();
}

async function aFolderIsPurgedWithWhatWasMovedIntoIt() {
  await webdav("MKCOL", "/Drawer");
  await uploadTwice("/letter.txt");
  await move("letter.txt", "Drawer");
  await rename("Drawer", "Cabinet");
  await purge("Cabinet");
  assert.equal(await countVersionsAt("/letter.txt"), 0);
  assert.equal(await countVersionsAt("/Drawer/letter.txt"), 0);
}

async function aRestoreAsksBeforeItPublishes() {
  await webdav("MKCOL", "/Tax");
  await webdav("PUT", "/Tax/return.txt", "private");
  await page.goto(`${url}/#/Tax`);
  await press(entry("return.txt"), "Delete");
  await notice.getByText("Deleted return.txt.").waitFor();
  await page.getByRole("link", { name: "My files" }).click();
  const link = await share("Tax");

  const answer = async (choice) => {
    const question = await page.waitForEvent("dialog");
    assert.match(question.message(), /anyone with the link/);
    await question[choice]();
  };
  await Promise.all([answer("dismiss"), press(notice, "Undo")]);
  await Promise.all([answer("dismiss"), press(historyRows.first(), "Restore")]);
  assert(await notice.isVisible());
  assert.equal(await visit(`${link}/return.txt`), 404);

  await Promise.all([answer("accept"), press(notice, "Undo")]);
  await notice.waitFor({ state: "hidden" });
  assert.equal(await visit(`${link}/return.txt`), 200);
}

async function aDeletedFolderReturnsBesideItsNamesake() {
  await webdav("MKCOL", "/Work");
  await webdav("PUT", "/Work/contract.txt", "private");
  await webdav("DELETE", "/Work");
  await webdav("MKCOL", "/Work");
  await purge("Work");
  const link = await share("Work");

  await press(historyRows.filter({ hasText: "Workdeleted with its content" }), "Restore");
  await notice.getByText("Restored as Work (conflict 1)").waitFor();
  assert.equal(await contentOf("/Work (conflict 1)/contract.txt"), "private");
  assert.equal(await visit(`${link}/contract.txt`), 404);
  await press(notice, "Close");
}

async function aRestoredFolderTakesItsNameBack() {
  await webdav("MKCOL", "/Trips");
  await webdav("PUT", "/Trips/ticket.txt", "text");
  await webdav("DELETE", "/Trips");
  await webdav("MKCOL", "/Trips");
  await entry("Trips").waitFor();

  await press(historyRows.filter({ hasText: "Tripsdeleted with its content" }), "Restore");
  await notice.getByText("The other folder is now Trips (conflict 1).").waitFor();
  assert.equal(await contentOf("/Trips/ticket.txt"), "text");
  await press(notice, "Close");
}

async function theHistoryStaysWithTheChosenFile() {
  await uploadTwice("/menu.txt");
  await webdav("DELETE", "/menu.txt");
  await webdav("PUT", "/menu.txt", "new");
  await historyRows.filter({ hasText: "menu.txtdeleted" }).getByRole("link").click();
  await page.getByText("History of menu.txt").waitFor();
  await historyRows.filter({ hasText: "10 B" }).waitFor();
  assert.equal(await historyRows.count(), 3);

  page.once("dialog", (question) => question.accept());
  await press(page, "Purge old versions");
  await page.getByText("History of menu.txt").waitFor({ state: "hidden" });
  assert.equal(await countVersionsAt("/menu.txt"), 1);

  await press(entry("menu.txt"), "History");
  await rename("menu.txt", "dishes.txt");
  await page.getByText("History of dishes.txt").waitFor();
  assert.equal(await historyRows.count(), 2);
  await press(page, "Show all");
}

async function largeTextKeepsTheHeadingWhole() {
  await upload("large.txt", "text");
  const size = page.viewportSize();
  await page.setViewportSize({ width: 360, height: 760 });
  const style = await page.evaluateHandle(() => {
    const sheet = new CSSStyleSheet();
    sheet.replaceSync("#uploads * { font-size: 22px !important }");
    document.adoptedStyleSheets = [sheet];
    return sheet;
  });

  const lines = await page.getByRole("heading", { name: "Uploads" }).evaluate((heading) => {
    const text = document.createRange();
    text.selectNodeContents(heading);
    return text.getClientRects().length;
  });
  assert.equal(lines, 1);
  await style.evaluate((sheet) => sheet.replaceSync(""));
  await page.setViewportSize(size);
}

async function undoMentionsALaterLink() {
  await webdav("MKCOL", "/Outbox");
  await webdav("PUT", "/flyer.txt", "text");
  await move("flyer.txt", "Outbox");
  await entry("Outbox").getByRole("link").click();
  await share("flyer.txt");
  await notice.getByText("Undo ends its current links.").waitFor();

  await press(notice, "Undo");
  await notice.getByText("Moved flyer.txt back. Its links have ended.").waitFor();
  await press(notice, "Close");
  await page.getByRole("link", { name: "My files" }).click();
}

async function numbersInNamesAreSortedByValue() {
  const names = ["photo 2", "photo 9", "photo 10"];
  for (const name of ["", ...names]) await webdav("MKCOL", `/Album/${name}`);
  const link = await share("Album");
  await page.goto(`${url}/#/Album`);
  await entry("photo 10").waitFor();
  assert.deepEqual(await page.locator("#folder .entries li > a").allTextContents(), names);

  await press(entry("photo 2"), "Move");
  await dialog.waitFor();
  assert.deepEqual(await dialog.locator("li.folder").allTextContents(), names.slice(1));
  await press(dialog, "Cancel");
  await page.getByRole("link", { name: "My files" }).click();

  const visitor = await browser.newPage();
  await visitor.goto(link);
  assert.deepEqual(await visitor.locator(".entries a").allTextContents(), names);
  await visitor.close();
}

async function undoDisappearsAfterARestore() {
  await webdav("PUT", "/memo.txt", "text");
  await press(entry("memo.txt"), "Delete");
  await notice.getByText("Deleted memo.txt.").waitFor();
  await press(historyRows.first(), "Restore");
  await notice.waitFor({ state: "hidden" });
}

async function undoDisappearsOnceAMovedFileIsGone() {
  await webdav("MKCOL", "/Box");
  await webdav("PUT", "/card.txt", "text");
  await press(entry("card.txt"), "Move");
  await press(dialog, "Box");
  await press(dialog, "Move here");
  await notice.getByText("Moved card.txt to Box.").waitFor();

  await webdav("MKCOL", "/Unrelated");
  await entry("Unrelated").waitFor();
  assert(await notice.isVisible());
  await webdav("DELETE", "/Box");
  await notice.waitFor({ state: "hidden" });
}

// Only one request fails, so the long poll does not notice the outage.
async function aNetworkErrorDisappears() {
  await webdav("PUT", "/list.txt", "text");
  await page.route("**/shares/list.txt", (route) => route.abort(), { times: 1 });
  await press(entry("list.txt"), "Share");

  const message = page.getByText("cannot be reached");
  await message.waitFor();
  await message.waitFor({ state: "hidden" });
}

async function oddAddressesAreExplained() {
  for (const folder of ["50%", "../account", "x".repeat(300)]) {
    await page.goto(`${url}/#/${folder}`);
    await page.getByText(`There is no folder ${folder}.`).waitFor();
  }

  await webdav("MKCOL", "/50%25");
  await page.goto(`${url}/#/50%`);
  await page.locator("nav", { hasText: "My files / 50%" }).waitFor();
  await page.getByRole("link", { name: "My files" }).click();
}

async function errorsSpeakToPeople() {
  await press(page, "New folder");
  await dialog.getByRole("textbox").click();
  await page.keyboard.insertText("x".repeat(300));
  await press(dialog, "Create");
  await dialog.getByText("This name is too long").waitFor();
  await press(dialog, "Cancel");
}

const scenes = [
  endedLinksStayDead,
  otherTabsFollowLinks,
  sharedFoldersAreMarked,
  theNewerOfTwoOfflineUploadsWins,
  aFileWithAFoldersNameIsExplained,
  aRenamedFileKeepsItsHistory,
  aPurgeSparesAFormerNamesake,
  aMovedFileIsRestoredWhereItIs,
  aFolderIsPurgedWithWhatWasMovedIntoIt,
  aRestoreAsksBeforeItPublishes,
  aDeletedFolderReturnsBesideItsNamesake,
  aRestoredFolderTakesItsNameBack,
  theHistoryStaysWithTheChosenFile,
  largeTextKeepsTheHeadingWhole,
  undoMentionsALaterLink,
  numbersInNamesAreSortedByValue,
  undoDisappearsAfterARestore,
  undoDisappearsOnceAMovedFileIsGone,
  aNetworkErrorDisappears,
  oddAddressesAreExplained,
  errorsSpeakToPeople,
];
for (const scene of scenes) {
  if (!onlyScene || scene.name === onlyScene) await scene();
}

await browser.close();
console.log("passed");
