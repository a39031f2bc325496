// The connection and the conversations of one user. A real app would use the package `centrifuge`.

const lost = { temporary: true, message: "There is no connection." };

// Repeats an action until it succeeds or fails permanently.
async function persist(action) {
  for (;;) {
    try {
      return await action();
    } catch (error) {
      if (!error.temporary) throw error;
    }
    await pause(500);
  }
}

async function request(path, { token, headers, ...options } = {}) {
  if (token) headers = { ...headers, authorization: `Bearer ${token}` };
  const response = await fetch(path, { ...options, headers }).catch(() => {
    throw lost;
  });
  if (response.ok) return response;
  const { detail = response.statusText } = await response.json().catch(() => ({}));
  throw {
    message: detail,
    temporary: response.status === 429 || (response.status >= 500 && response.status !== 507),
  };
}

class Client {
  conversations = new Map();
  blocked = new Set();
  online = false;
  #calls = new Map();
  #lines = [];
  #lastId = 0;
  #listing = Promise.resolve();
  #sending = Promise.resolve();

  constructor(name, token, { changed, failed }) {
    Object.assign(this, { name, token, changed, failed });
    // Unsent messages survive a reload of the page.
    this.outbox = JSON.parse(sessionStorage.getItem(`outbox ${name}`)) ?? [];
    this.outbox.forEach((draft) => this.#publish(draft));
    this.#connect();
  }

  json = async (path, options) => (await request(path, { ...options, token: this.token })).json();

  // Changes members, blocks, or uploads, and then loads the lists again.
  async change(method, path) {
    await request(path, { method, token: this.token });
    await this.#list();
  }

  call(method, parameters) {
    if (!this.online && method !== "connect") return Promise.reject(lost);
    // Commands that are called together share a frame, so the server checks all their subscriptions with one query.
    if (!this.#lines.length) Promise.resolve().then(() => this.#flush());
    this.#lines.push(JSON.stringify({ id: ++this.#lastId, [method]: parameters }));
    return new Promise((resolve, reject) =>
      this.#calls.set(this.#lastId, (reply) =>
        reply.error ? reject(reply.error) : resolve(reply[method]),
      ),
    );
  }

  send(id, content) {
    const client_id = crypto.getRandomValues(new BigUint64Array(1))[0].toString(36);
    const draft = { channel: `chat:${id}`, data: { client_id, ...content } };
    this.#setOutbox([...this.outbox, draft]);
    return this.#publish(draft);
  }

  follow(id) {
    this.openId = id;
    this.#list();
  }

  async loadEarlier(conversation) {
    const since = { offset: conversation.first, epoch: conversation.epoch };
    const { publications } = await this.call("history", {
      channel: `chat:${conversation.id}`,
      since,
      limit: 50,
      reverse: true,
    });
    if (since.offset !== conversation.first) return;
    conversation.messages.unshift(...publications.reverse());
    conversation.first -= publications.length;
    this.changed();
  }

  #flush() {
    if (this.#lines.length) this.socket.send(this.#lines.splice(0).join("\n"));
  }

  // Sends one message at a time, so that none overtakes another. The server recognizes repeats.
  #publish(draft) {
    const sent = this.#sending.then(() => persist(() => this.call("publish", draft)));
    this.#sending = sent
      .catch(this.failed)
      .then(() => this.#setOutbox(this.outbox.filter((other) => other !== draft)));
    return sent;
  }

  #setOutbox(drafts) {
    sessionStorage.setItem(`outbox ${this.name}`, JSON.stringify((this.outbox = drafts)));
    this.changed();
  }

  #connect() {
    const socket = (this.socket = new WebSocket(
      `${location.origin.replace("http", "ws")}/connection/websocket`,
    ));
    let silence;
    const end = ({ code, reason } = {}) => {
      clearTimeout(silence);
      socket.onclose = socket.onmessage = null;
      socket.close();
      this.online = false;
      this.#calls.forEach((answer) => answer({ error: lost }));
      this.#calls.clear();
      this.#lines = [];
      this.changed();
      if (code >= 3500) this.failed({ message: `Disconnected: ${reason}.` });
      else setTimeout(() => this.#connect(), 300 + 700 * Math.random());
    };
    socket.onclose = end;
    socket.onmessage = ({ data }) => {
      // The server pings every 25 s, so a silent connection is dead.
      clearTimeout(silence);
      silence = setTimeout(end, 35_000);
      data.split("\n").forEach((line) => this.#receive(JSON.parse(line)));
    };
    socket.onopen = () =>
      this.call("connect", { token: this.token })
        .then(() => {
          this.online = true;
          this.#list();
        })
        .catch(() => socket.close());
  }

  #receive({ id, push, ...reply }) {
    if (id) {
      this.#calls.get(id)(reply);
      return this.#calls.delete(id);
    }
    if (!push) return this.socket.send("{}");
    const [kind, name] = push.channel.split(":");
    const conversation = this.conversations.get(name);
    if (push.unsubscribe) this.conversations.delete(name);
    if (push.unsubscribe || name.startsWith("@")) this.#list();
    else if (kind === "receipts" && conversation) conversation.receipts = push.pub.data;
    // A subscription that is repeated after an error may send messages again.
    else if (push.pub.offset > conversation?.offset) {
      conversation.messages.push(push.pub);
      conversation.offset = push.pub.offset;
    }
    this.changed();
  }

  // Subscribes to the conversations that this socket lacks, and forgets those that are gone.
  #list() {
    if (this.nextList) return this.nextList;
    this.nextList = this.#listing
      .then(() =>
        persist(async () => {
          this.nextList = null;
          if (!this.online) return;

          const { socket } = this;
          if (this.inboxSocket !== socket)
            await this.call("subscribe", { channel: `chat:@${this.name}` });
          this.inboxSocket = socket;

          // Each request is repeated by itself. Starting again at the first page could hit the rate limit forever.
          const load = (path) => persist(() => this.json(path));
          this.blocked = new Set(await load("/blocks"));
          const all = await load("/conversations");
          for (let page = all; page.length === 100; all.push(...page))
            page = await load(`/conversations?after=${all.at(-1).id}`);
          this.conversations = new Map(
            all.map((listed) => [
              listed.id,
              Object.assign(
                this.conversations.get(listed.id) ?? { messages: [], receipts: {} },
                listed,
              ),
            ]),
          );
          // A socket has at most 512 channels. The groups of a stranger must not displace other conversations.
          const rank = ({ id, title, owner, read, socket }) =>
            [
              id === this.openId,
              !title || owner === this.name,
              !this.blocked.has(owner) && read > 0,
              !this.blocked.has(owner) && socket,
              !this.blocked.has(owner),
              true,
            ].findIndex(Boolean);
          const ranked = [...this.conversations.values()].sort((a, b) => rank(a) - rank(b));
          await Promise.all(
            ranked.slice(200).map((conversation) => this.#unsubscribe(conversation)),
          );
          await Promise.all(
            ranked.slice(0, 200).map((conversation) => this.#subscribe(conversation)),
          );
        }),
      )
      .catch(this.failed)
      .then(this.changed);
    // Each invitation causes a new list. Without a pause, a stranger could use up this user's requests.
    this.#listing = this.nextList.then(() => pause(this.conversations.size));
    return this.nextList;
  }

  async #unsubscribe(conversation) {
    if (conversation.socket !== this.socket) return;
    conversation.socket = null;
    for (const kind of ["chat", "receipts"])
      await this.call("unsubscribe", { channel: `${kind}:${conversation.id}` });
  }

  async #subscribe(conversation) {
    const { id, offset, epoch } = conversation;
    const { socket } = this;
    if (conversation.socket === socket) return;

    const messages = this.call("subscribe", {
      channel: `chat:${id}`,
      recover: !!epoch,
      offset,
      epoch,
    }).then((start) => {
      // The app is new, or the database has lost messages in a restore or a failover.
      if (!start.recovered)
        Object.assign(conversation, {
          messages: [],
          offset: start.offset,
          first: start.offset + 1,
          epoch: start.epoch,
        });
    });
    try {
      await Promise.all([messages, this.call("subscribe", { channel: `receipts:${id}` })]);
      conversation.socket = socket;
    } catch (error) {
      // The user was removed after the list was loaded.
      if (error.code === 103) this.conversations.delete(id);
      else throw error;
    }
  }
}
