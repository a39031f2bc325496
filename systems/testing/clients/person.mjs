// Helpers that use a page as a person does, with the mouse and the keyboard. Playwright's `fill`
// would not notice a handler that cancels keystrokes, or an element that covers a field.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { waitUntil } from "./wait.mjs";

const LATENCY_MS = 300;

// Clicks into a field, and types over its text.
export async function typeInto(field, text) {
  const { keyboard } = field.page();
  await field.click();
  await keyboard.press("ControlOrMeta+a");
  await keyboard.press("Backspace");
  await keyboard.type(text);
  assert.equal(await field.inputValue(), text, `${field} loses keystrokes`);
}

// Clicks into a field, and types at the end of its text.
export async function keepTyping(field, text) {
  await field.click();
  await field.press("End");
  await field.page().keyboard.type(text);
}

// Types into a box that searches after each key, and waits for the response to the whole query.
// Until then, the page can still replace the results, and would drop a click or a selection.
export async function typeQuery(field, query) {
  const isForQuery = (request) => {
    const sent = new URL(request.url()).searchParams.get("q") ?? request.postDataJSON()?.q;
    return sent === query;
  };
  await Promise.all([
    field.page().waitForEvent("requestfinished", isForQuery),
    typeInto(field, query),
  ]);
}

export async function signIn(page, name, password = "secret") {
  await typeInto(page.locator("#sign-in [name=name]"), name);
  await page.keyboard.press("Tab");
  await page.keyboard.type(password);
  await page.keyboard.press("Enter");
}

// Clicks a control that opens the browser's file dialog, and chooses files there.
export async function chooseFiles(control, files) {
  const [chooser] = await Promise.all([
    control.page().waitForEvent("filechooser"),
    control.click(),
  ]);
  await chooser.setFiles(files);
}

// Double-clicks a button and then presses Enter, and checks that the page sends only one request
// with this method and URL. The request is held back meanwhile, so that the response comes last on
// a slow machine, too. If given, `whileWaiting` runs before the request is released.
export async function pressImpatiently(button, method, url, whileWaiting) {
  const page = button.page();
  const heldRoutes = [];
  let isHolding = true;
  await page.route(url, (route) => {
    if (isHolding && route.request().method() === method) heldRoutes.push(route);
    else route.fallback();
  });

  await button.dblclick();
  await page.keyboard.press("Enter");
  await waitUntil(`${button} sends a request`, () => heldRoutes.length > 0);
  await sleep(LATENCY_MS);
  assert.equal(heldRoutes.length, 1, `${button} sends more than one request`);

  await whileWaiting?.();
  isHolding = false;
  await heldRoutes[0].fallback();
}

// Double-clicks so slowly that the page has removed the control by the second click, and then gives
// the page time to react.
export async function doubleClickAcrossRedraw(control) {
  const { mouse } = control.page();
  const clicked = await control.elementHandle();
  await control.click();
  await clicked.waitForElementState("hidden");

  await mouse.down({ clickCount: 2 });
  await mouse.up({ clickCount: 2 });
  await sleep(LATENCY_MS);
}

// Double-clicks a button that deletes its row, and checks that the next row is not deleted, too.
export async function deleteWithDoubleClick(button) {
  const page = button.page();
  let deletions = 0;
  page.on("request", (request) => {
    if (request.method() === "DELETE") deletions++;
  });

  await doubleClickAcrossRedraw(button);
  assert.equal(deletions, 1, `a double click on ${button} deletes two rows`);
}
