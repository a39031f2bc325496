// Small parts of the page.

const find = (selector) => document.querySelector(selector);
const nameOf = (path) => path.slice(path.lastIndexOf("/") + 1);
const parentOf = (path) => path.slice(0, path.lastIndexOf("/"));
const describe = (error) =>
  error instanceof TypeError ? "The server cannot be reached." : error.message;

// Wraps a handler, so that its error appears on the page.
const reporting =
  (handler) =>
  async (...parts) => {
    find("#error").textContent = "";
    try {
      await handler(...parts);
    } catch (error) {
      find("#error").textContent = describe(error);
    }
  };

const button = (text, handler) => element("button", { onclick: reporting(handler) }, text);

// Leaves an unchanged list alone. A click would be lost if its button were replaced before the release.
function showRows(list, rows) {
  const isSame =
    rows.length === list.children.length &&
    rows.every((row, index) => row.isEqualNode(list.children[index]));
  if (!isSame) replaceRows(list, rows);
}

function formatSize(bytes) {
  const [unit, name] =
    [
      [1e12, "TB"],
      [1e9, "GB"],
      [1e6, "MB"],
      [1e3, "kB"],
    ].find(([unit]) => bytes >= unit) ?? [];
  return unit ? `${Number((bytes / unit).toFixed(1))} ${name}` : `${bytes} B`;
}

function formatTime(time) {
  const date = new Date(time);
  const isToday = date.toDateString() === new Date().toDateString();
  return date.toLocaleString(undefined, isToday ? { timeStyle: "short" } : { dateStyle: "medium" });
}
