// Shows the conversations of one user.

function showPhone(name, token, openId) {
  const phone = cloneTemplate("phone");
  const $ = (selector) => phone.querySelector(selector);
  const failed = (error) => ($(".error").textContent = error.message);
  const bubbles = new WeakMap();
  let frame;
  let recorder;
  let isCatchingUp;
  let hasPanel;
  let online = 0;
  // A hidden tab gets no frames, so its messages are delivered but not read.
  const changed = () =>
    (frame ??= requestAnimationFrame(() => {
      frame = null;
      draw();
    }));
  const client = new Client(name, token, { changed, failed });
  const current = () => client.conversations.get(openId);
  const peerOf = ({ id, title }) => (title ? null : id.split(".").find((user) => user !== name));
  const titleOf = (conversation) => conversation.title ?? peerOf(conversation);

  function open(id) {
    drafts.open(id);
    client.follow((openId = id));
    hasPanel = false;
    online = 0;
    $(".error").textContent = "";
    showPresence();
    changed();
  }

  function draw() {
    const conversation = current();
    $(".live").dataset.on = client.online;
    $(".live").textContent = client.online ? "connected" : "connecting";
    $(".bar strong").textContent = conversation ? titleOf(conversation) : "Conversations";
    if (conversation?.title)
      $(".presence").textContent =
        `Group of ${conversation.owner}${online ? ` · ${online} online` : ""}`;
    else $(".presence").textContent = conversation && online > 1 ? "online" : "";

    // The open conversation is gone, because the user has left it or was removed.
    if (openId && !conversation) hasPanel = false;
    phone.dataset.view = hasPanel ? "panel" : conversation ? "messages" : "list";
    phone.classList.toggle("blocked", !!conversation && client.blocked.has(peerOf(conversation)));
    $(".back").ariaLabel = hasPanel ? "Back" : "All conversations";
    $(".more").textContent = !conversation
      ? "Settings"
      : conversation.title
        ? "Members"
        : "Details";

    if (conversation || hasPanel) $("nav").replaceChildren();
    if (hasPanel && !conversation) $(".bar strong").textContent = "Settings";
    else if (conversation) drawMessages(conversation);
    else drawList();
  }

  function drawList() {
    const rows = [...client.conversations.values()].map((conversation) => ({
      conversation,
      last: lastOf(conversation),
    }));
    // A blocked user must not attract attention.
    const time = (last) => (!last || client.blocked.has(last.user) ? 0 : last.at);
    rows.sort((a, b) => time(b.last) - time(a.last));
    replaceRows(
      $("nav"),
      rows.map(({ conversation, last }) => {
        const { id, title, offset = 0, read } = conversation;
        const text = client.blocked.has(last?.user) ? "Blocked" : (last?.text ?? "No messages yet");
        // Anybody can choose the title of a group, so a group must never look like a user.
        const row = element(
          "button",
          { onclick: () => open(id) },
          element(
            "span",
            { className: title ? "avatar group" : "avatar", ariaHidden: "true" },
            title ? cloneTemplate("group-icon") : titleOf(conversation)[0],
          ),
          element("strong", {}, element("bdi", {}, titleOf(conversation))),
          element("b", {}, (time(last) && Math.max(offset, conversation.last, read) - read) || ""),
          element(
            "small",
            {},
            title ? "Group · " : "",
            title && last ? `${last.user}: ` : "",
            element("bdi", {}, text),
          ),
        );
        return withKey(id, row);
      }),
    );
  }

  function lastOf({ messages, last, preview }) {
    const message = messages.at(-1);
    if (!(message?.offset > last)) return preview;
    return {
      user: message.info.user,
      text: message.data.text || "Sent an attachment.",
      at: Number(message.tags.at),
    };
  }

  async function openPanel() {
    const id = openId;
    const conversation = current();
    const act = (method, path) =>
      client
        .change(method, path)
        .then(() => hasPanel && id === openId && (!conversation || current()) && openPanel())
        .catch(failed);
    const panel = !conversation
      ? settingsPanel(client, act)
      : conversation.title
        ? groupPanel(client, conversation, act)
        : directPanel(client, peerOf(conversation), act);
    const nodes = await panel;
    if (id !== openId) return;

    replaceRows($(".panel"), nodes);
    $(".error").textContent = "";
    hasPanel = true;
    changed();
  }

  function drawMessages(conversation) {
    const { id, messages, first } = conversation;
    const stored = new Set(
      messages.filter(({ info }) => info.user === name).map(({ data }) => data.client_id),
    );
    const waiting = client.outbox.filter(
      ({ channel, data }) => channel === `chat:${id}` && !stored.has(data.client_id),
    );
    const nodes = [...messages, ...waiting].map((message) => bubble(message, conversation));
    // Bubbles stay in the document, so that their videos go on playing.
    const list = $("ol");
    nodes.forEach(
      (node, index) =>
        list.children[index] === node || list.insertBefore(node, list.children[index]),
    );
    while (list.children.length > nodes.length) list.lastChild.remove();
    $(".earlier").hidden = !(first > 1);
    if (!isCatchingUp && client.online && conversation.socket === client.socket)
      catchUp(conversation);
  }

  // Loads the history and reports what was read, at most twice per second.
  async function catchUp(conversation) {
    const { id, offset, read, first, messages } = conversation;
    const lacksHistory = first > 1 && messages.length < 50;
    if (!lacksHistory && offset <= read) return;
    isCatchingUp = true;
    try {
      if (lacksHistory) await client.loadEarlier(conversation);
      await client.call("rpc", { method: "read", data: { channel: `chat:${id}`, offset } });
      conversation.read = offset;
    } catch (error) {
      if (!error.temporary) failed(error);
    }
    await pause(500);
    isCatchingUp = false;
    changed();
  }

  function bubble(message, { title, receipts }) {
    const { offset, data, info, tags } = message;
    const isOwn = !info || info.user === name;
    if (!bubbles.has(message)) {
      const time = new Date(Number(tags?.at ?? Date.now())).toLocaleTimeString([], {
        timeStyle: "short",
      });
      bubbles.set(
        message,
        element(
          "li",
          { className: isOwn ? "own" : "" },
          title && !isOwn ? element("b", {}, info.user) : "",
          data.attachment?.url ? media(data.attachment) : "",
          element("span", { dir: "auto" }, data.text ?? "Attachment"),
          element("small", {}, time, isOwn ? element("i") : ""),
        ),
      );
    }
    bubbles.get(message).classList.toggle("blocked", !!title && client.blocked.has(info?.user));
    const ticks = bubbles.get(message).querySelector("i");
    const state = offset
      ? (["read", "delivered"].find((state) => offset <= receipts[state]) ?? "sent")
      : "waiting";
    if (ticks) ticks.title = ticks.dataset.state = state;
    return bubbles.get(message);
  }

  function media({ type, url }) {
    const node = element(type.split("/")[0].replace("image", "img"), {
      controls: true,
      alt: "A picture",
    });
    const gone = () =>
      node.replaceWith(element("em", { className: "soft" }, "The attachment is not available."));
    node.onerror = gone;
    // An element sends the cookie, but cannot send a token.
    if (token)
      persist(() => request(url, { token })).then(
        async (file) => (node.src = URL.createObjectURL(await file.blob())),
        gone,
      );
    else node.src = url;
    return node;
  }

  async function showPresence() {
    const conversation = current();
    if (!conversation) return;

    const answer = await client.call("presence", { channel: `chat:${openId}` }).catch(() => null);
    if (conversation !== current()) return;

    online = Object.keys(answer?.presence ?? {}).length;
    changed();
  }

  async function attach(id, file) {
    const upload = await persist(() =>
      client.json(`/conversations/${id}/attachments`, { method: "POST", body: file }),
    );
    await client.send(id, { attachment: upload.id });
  }

  async function record() {
    if (recorder?.state === "recording") return recorder.stop();
    const id = openId;
    const microphone = await navigator.mediaDevices.getUserMedia({ audio: true });
    recorder = new MediaRecorder(microphone);
    recorder.ondataavailable = ({ data }) => {
      microphone.getTracks().forEach((track) => track.stop());
      $(".record").ariaPressed = false;
      attach(id, data).catch(failed);
    };
    recorder.start();
    $(".record").ariaPressed = true;
  }

  const { text, file } = $(".write").elements;
  const drafts = new Drafts(text, name);
  $(".write").onsubmit = (event) => {
    event.preventDefault();
    const { value } = text;
    const id = openId;
    // By the time that a message is refused, another conversation can be open.
    client.send(id, { text: value }).catch(() => drafts.set(id, drafts.get(id) || value));
    text.value = $(".error").textContent = "";
    $(".log").scrollTop = 0;
  };
  $(".new").onsubmit = (event) => {
    event.preventDefault();
    const { members, group } = Object.fromEntries(new FormData(event.target));
    const body = JSON.stringify({
      members: members.toLowerCase().match(/[^\s,]+/g) ?? [],
      title: group || null,
    });
    client.json("/conversations", { method: "POST", body }).then(({ id }) => {
      $(".new").reset();
      open(id);
    }, failed);
  };
  file.onchange = () =>
    attach(openId, file.files[0])
      .catch(failed)
      .finally(() => (file.value = ""));
  $(".attach").onclick = () => file.click();
  // Browsers offer the microphone only to HTTPS and localhost.
  $(".record").hidden = !navigator.mediaDevices;
  $(".record").onclick = () => record().catch(failed);
  $(".back").onclick = () => open(hasPanel ? openId : null);
  $(".more").onclick = () => {
    if (!current()) openId = null;
    openPanel().catch(failed);
  };
  $(".earlier").onclick = () => client.loadEarlier(current()).catch(failed);
  $("h2").textContent = phone.ariaLabel = `${name}’s phone`;
  setInterval(() => document.hidden || showPresence(), 2000);
  document.querySelector("main").append(phone);
  open(openId);
}
