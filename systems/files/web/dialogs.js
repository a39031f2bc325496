// Asks for a name, or for a folder.

// Shows a dialog until `submit` succeeds or the user cancels, and resolves then. Errors appear in the dialog.
function showDialog(dialog, { title, action, isShared }, submit) {
  const error = dialog.querySelector(".error");
  error.textContent = "";
  dialog.querySelector("h2").textContent = title;
  dialog.querySelector(".primary").textContent = action;
  dialog.querySelector(".warning").hidden = !isShared;
  dialog.querySelector(".cancel").onclick = () => dialog.close();
  dialog.querySelector("form").onsubmit = async (event) => {
    event.preventDefault();
    try {
      await submit();
      dialog.close();
    } catch (failed) {
      error.textContent = [405, 412].includes(failed.status)
        ? "Something with this name is already there."
        : describe(failed);
    }
  };
  dialog.showModal();
  return new Promise((resolve) => (dialog.onclose = resolve));
}

function askName({ name = "", ...texts }, submit) {
  const input = find("#name");
  input.value = name;
  const closed = showDialog(find("#naming"), texts, async () => {
    const chosen = input.value.trim();
    if (/^\.{0,2}$|\//.test(chosen))
      throw new Error("A name cannot contain a slash, or consist of one or two dots.");
    if (chosen !== name) await submit(chosen);
  });
  // The extension usually stays.
  input.setSelectionRange(0, name.lastIndexOf(".") > 0 ? name.lastIndexOf(".") : name.length);
  return closed;
}

// Lets the user choose a new folder for the entry at `path`.
async function askFolder({ path, ...texts }, submit) {
  const dialog = find("#moving");
  let chosen;
  async function open(folder) {
    const { entries } = await readFolder(folder, Infinity);
    const choice = (className, target, text) =>
      element(
        "li",
        { className },
        element(
          "button",
          {
            type: "button",
            onclick: () =>
              open(target).catch(
                (failed) => (dialog.querySelector(".error").textContent = describe(failed)),
              ),
          },
          text,
        ),
      );

    const folders = entries.filter((entry) => entry.kind === "folder" && entry.path !== path);
    const rows = folders.map((entry) => choice("folder", entry.path, nameOf(entry.path)));
    if (folder)
      rows.unshift(
        choice("up", parentOf(folder), `Up to ${nameOf(parentOf(folder)) || "My files"}`),
      );
    replaceRows(dialog.querySelector("ul"), rows);
    find("#place").textContent = `My files${folder.replaceAll("/", " / ")}`;
    dialog.querySelector(".primary").disabled = folder === parentOf(path);
    chosen = folder;
  }

  await open(parentOf(path));
  await showDialog(dialog, texts, () => submit(chosen));
}
