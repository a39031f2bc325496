// Shows the conversations of one person.

function showPhone(name, token, openId) {
  const phone = copyOf("phone");
  const $ = selector => phone.querySelector(selector);
  const failed = error => $(".error").textContent = error.message;
  const bubbles = new WeakMap();
  let frame, recorder, isCatchingUp;
  // A hidden tab gets no frames, so its messages are delivered but not read.
  const changed = () => frame ??= requestAnimationFrame(() => { frame = null; draw(); });
  const client = new Client(name, token, { changed, failed });
  const current = () => client.conversations.get(openId);
  const titleOf = ({ id, title }) => title ?? id.split(".").find(person => person !== name);

  function open(id) {
    client.follow(openId = id);
    $(".presence").textContent = $(".error").textContent = "";
    showPresence();
    changed();
  }

  function draw() {
    const conversation = current();
    $(".live").dataset.on = client.online;
    $(".live").textContent = client.online ? "connected" : "connecting";
    $(".bar strong").textContent = conversation ? titleOf(conversation) : "Conversations";
    phone.classList.toggle("open", !!conversation);
    if (conversation) return drawMessages(conversation);
    $("nav").replaceChildren(...[...client.conversations.values()].map(listed =>
      element("button", { onclick: () => open(listed.id) },
        element("strong", {}, titleOf(listed)), element("b", {}, Math.max(listed.offset ?? 0, listed.last, listed.read) - listed.read || ""))));
  }

  function drawMessages(conversation) {
    const { id, messages, first } = conversation;
    const stored = new Set(messages.filter(({ info }) => info.user === name).map(({ data }) => data.client_id));
    const waiting = client.outbox.filter(({ channel, data }) => channel === `chat:${id}` && !stored.has(data.client_id));
    const nodes = [...messages, ...waiting].map(message => bubble(message, conversation));
    // Bubbles stay in the document, so that their videos go on playing.
    const list = $("ol");
    nodes.forEach((node, index) => list.children[index] === node || list.insertBefore(node, list.children[index]));
    while (list.children.length > nodes.length) list.lastChild.remove();
    $(".earlier").hidden = !(first > 1);
    if (!isCatchingUp && client.online && conversation.socket === client.socket) catchUp(conversation);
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
    } catch (error) { if (!error.temporary) failed(error); }
    await pause(500);
    isCatchingUp = false;
    changed();
  }

  function bubble(message, { title, receipts }) {
    const { offset, data, info, tags } = message, isOwn = !info || info.user === name;
    if (!bubbles.has(message)) {
      const time = new Date(Number(tags?.at ?? Date.now())).toLocaleTimeString([], { timeStyle: "short" });
      bubbles.set(message, element("li", { className: isOwn ? "own" : "" },
        title && !isOwn ? element("b", {}, info.user) : "",
        data.attachment?.url ? media(data.attachment) : "",
        element("span", {}, data.text ?? "Attachment"),
        element("small", {}, time, isOwn ? element("i") : "")));
    }
    const ticks = bubbles.get(message).querySelector("i");
    const state = offset ? ["read", "delivered"].find(state => offset <= receipts[state]) ?? "sent" : "waiting";
    if (ticks) ticks.title = ticks.dataset.state = state;
    return bubbles.get(message);
  }

  function media({ type, url }) {
    const node = element(type.split("/")[0].replace("image", "img"), { controls: true, alt: "A picture" });
    // An element sends the cookie, but cannot send a token.
    if (token) persist(() => request(url, { token })).then(async file => node.src = URL.createObjectURL(await file.blob()), failed);
    else node.src = url;
    return node;
  }

  async function showPresence() {
    const conversation = current();
    const answer = conversation && await client.call("presence", { channel: `chat:${openId}` }).catch(() => null);
    if (!answer || conversation !== current()) return $(".presence").textContent = "";
    const people = Object.keys(answer.presence).length;
    $(".presence").textContent = conversation.title ? `${people} online` : people > 1 ? "online" : "";
  }

  async function attach(id, file) {
    const upload = await persist(() => client.json(`/conversations/${id}/attachments`, { method: "POST", body: file }));
    await client.send(id, { attachment: upload.id });
  }

  async function record() {
    if (recorder?.state === "recording") return recorder.stop();
    const id = openId, microphone = await navigator.mediaDevices.getUserMedia({ audio: true });
    recorder = new MediaRecorder(microphone);
    recorder.ondataavailable = ({ data }) => {
      microphone.getTracks().forEach(track => track.stop());
      $(".record").ariaPressed = false;
      attach(id, data).catch(failed);
    };
    recorder.start();
    $(".record").ariaPressed = true;
  }

  const { text, file } = $(".write").elements;
  $(".write").onsubmit = event => {
    event.preventDefault();
    const { value } = text;
    client.send(openId, { text: value }).catch(() => text.value ||= value);
    text.value = $(".error").textContent = "";
    $(".log").scrollTop = 0;
  };
  $(".new").onsubmit = event => {
    event.preventDefault();
    const { members, group } = Object.fromEntries(new FormData(event.target));
    const body = JSON.stringify({ members: members.toLowerCase().match(/[^\s,]+/g) ?? [], title: group || null });
    client.json("/conversations", { method: "POST", body }).then(({ id }) => { $(".new").reset(); open(id); }, failed);
  };
  file.onchange = () => attach(openId, file.files[0]).catch(failed).finally(() => file.value = "");
  $(".attach").onclick = () => file.click();
  // Browsers offer the microphone only to HTTPS and localhost.
  $(".record").hidden = !navigator.mediaDevices;
  $(".record").onclick = () => record().catch(failed);
  $(".back").onclick = () => open(null);
  $(".earlier").onclick = () => client.loadEarlier(current()).catch(failed);
  $("h2").textContent = phone.ariaLabel = `${name}’s phone`;
  setInterval(() => document.hidden || showPresence(), 2000);
  document.querySelector("main").append(phone);
  open(openId);
}
