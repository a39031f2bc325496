// Adds suggestions to each `<input data-suggest>` of a page.
(() => {
  const server = document.currentScript?.src ?? location.href;
  const post = (path, body, options) =>
    fetch(new URL(path, server), { method: "POST", body: JSON.stringify(body), ...options });
  const cookie = () => document.cookie.match(/(?:^|; )suggest=(\w+)/)?.[1];
  // Earlier searches stay in this browser, which sends them along with each request.
  const recent = () => {
    try {
      return JSON.parse(localStorage.suggest);
    } catch {
      return [];
    }
  };

  // A layer gives way to all styles of the website.
  const style = new CSSStyleSheet();
  style.replaceSync(`@layer suggest {
    .suggestions { position: absolute; z-index: 1000; box-sizing: border-box; margin: 4px 0; padding: 6px; list-style: none;
      background: Canvas; color: CanvasText; border: 1px solid #8884; border-radius: 10px; box-shadow: 0 8px 28px #0002; }
    .suggestions:empty { display: none; }
    .suggestions li { padding: 8px 12px; border-radius: 6px; text-align: start; cursor: pointer; }
    .suggestions li:is(:hover, [aria-selected="true"]) { background: #8882; }
  }`);
  document.adoptedStyleSheets.push(style);

  function report(q, picked) {
    if (!q || q.length > 100) return;
    const random = crypto.getRandomValues(new BigUint64Array(1))[0].toString(36);
    document.cookie = `suggest=${cookie() ?? random}; path=/; max-age=31536000; samesite=lax`;
    // The cookie is read again, so that a browser that refuses cookies is not a new user each time.
    post("search", { q, picked, user: cookie() }, { keepalive: true }).catch(() => {});
    try {
      localStorage.suggest = JSON.stringify([...new Set([q, ...recent()])].slice(0, 20));
    } catch {}
  }

  function attach(input, number) {
    const list = Object.assign(document.createElement("ul"), {
      id: `suggestions-${number}`,
      className: "suggestions",
      role: "listbox",
      ariaLabel: "Suggestions",
    });
    Object.assign(input, {
      role: "combobox",
      ariaAutoComplete: "list",
      ariaExpanded: false,
      autocomplete: "off",
    });
    input.setAttribute("aria-controls", list.id);
    input.after(list);
    let typed;
    let picked;
    let running;
    let selected = -1;

    async function complete() {
      typed = input.value;
      // A late answer must not replace a newer one.
      running?.abort();
      const { signal } = (running = new AbortController());
      const answer = await post("complete", { q: typed, recent: recent() }, { signal })
        .then((response) => response.json())
        .catch(() => null);
      if (!signal.aborted) show(answer?.suggestions ?? []);
    }

    function show(suggestions) {
      running?.abort();
      list.replaceChildren(...suggestions.map(option));
      Object.assign(list.style, {
        left: `${input.offsetLeft}px`,
        top: `${input.offsetTop + input.offsetHeight}px`,
        minWidth: `${input.offsetWidth}px`,
      });
      input.ariaExpanded = suggestions.length > 0;
      input.removeAttribute("aria-activedescendant");
      selected = -1;
    }

    function option({ text, spans }, index) {
      const item = Object.assign(document.createElement("li"), {
        id: `${list.id}-${index}`,
        role: "option",
        dir: "auto",
      });
      let end = 0;
      for (const [from, to] of spans) {
        item.append(
          text.slice(end, from),
          Object.assign(document.createElement("b"), { textContent: text.slice(from, to) }),
        );
        end = to;
      }
      item.append(text.slice(end));
      item.onclick = () => {
        select(index);
        input.form ? input.form.requestSubmit() : submit();
      };
      return item;
    }

    function select(index) {
      selected = index;
      [...list.children].forEach((item, at) => (item.ariaSelected = at === index));
      picked = list.children[index]?.textContent;
      input.value = picked ?? typed;
      input.setAttribute("aria-activedescendant", list.children[index]?.id ?? "");
    }

    function submit() {
      report(input.value.trim(), input.value === picked);
      show([]);
    }

    input.addEventListener("keydown", (event) => {
      if (event.isComposing) return;
      const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
      // One more than the suggestions, for the typed text.
      const count = list.children.length + 1;
      if (step && count === 1) complete();
      else if (step) {
        event.preventDefault();
        select(((selected + 1 + step + count) % count) - 1);
      } else if (event.key === "Escape" && count > 1) {
        select(-1);
        show([]);
      } else if (event.key === "Enter" && !input.form) submit();
    });
    input.addEventListener("input", complete);
    input.addEventListener("focus", complete);
    input.addEventListener("blur", () => show([]));
    input.form?.addEventListener("submit", submit);
    // Otherwise, the box loses the focus and closes the list before the click.
    list.onmousedown = (event) => event.preventDefault();
    if (document.activeElement === input) complete();
  }

  document.querySelectorAll("input[data-suggest]").forEach(attach);
})();
