// The connection and the conversations of one user. The server speaks Centrifugo's protocol, so a
// real app would use the `centrifuge` package instead of this file.
//
// Defines `Client`, `request`, `retry`, `loadRemainingPages`, `conversationIdOf`, `isUploading`,
// and `HISTORY_PAGE_SIZE`. Uses the helpers of `shared.js`.

const PAGE_SIZE = 100;
const HISTORY_PAGE_SIZE = 50;
const MAX_UPLOAD_BYTES = 25 * 2 ** 20;
const RETRY_DELAY_MS = 500;
// The server pings every 25 seconds, so a connection that is silent for this long is dead.
const SILENCE_TIMEOUT_MS = 35_000;
// A socket can have at most 512 channels, and each conversation needs two: messages and receipts.
const MAX_SUBSCRIBED_CONVERSATIONS = 200;

// Our server closes a socket with a code of 3500 or more if the client should not reconnect.
const FIRST_PERMANENT_CLOSE_CODE = 3500;
const UNAUTHORIZED_CLOSE_CODE = 3500;
const PERMISSION_DENIED = 103;

// Like the protocol's errors, ours have a `message`, and are `temporary` if a retry can succeed.
const NO_CONNECTION = { temporary: true, message: "There is no connection." };

// Repeats an action until it succeeds or fails permanently.
async function retry(action) {
  while (true) {
    try {
      return await action();
    } catch (error) {
      if (!error.temporary) throw error;
    }
    await pause(RETRY_DELAY_MS);
  }
}

// Sends an HTTP request, and returns the response if it is successful. Without a `token`, the
// session cookie identifies the user.
async function request(path, { token, headers, ...options } = {}) {
  if (token) headers = { ...headers, authorization: `Bearer ${token}` };
  const response = await fetchResponse(path, { ...options, headers });
  if (response.ok) return response;

  // If the session has ended, the page is about to reload, so keep the outbox as it is until then.
  const isReloading = response.status === 401 && !token;
  const { message, temporary } = await readError(response);
  throw { message, temporary: temporary || isReloading };
}

// Returns the items of `firstPage` and of the pages after it, and stops once it has `maxItems`.
// `loadPageAfter` gets the id of the last item so far.
async function loadRemainingPages(firstPage, loadPageAfter, maxItems = Infinity) {
  const items = [...firstPage];
  let page = firstPage;
  while (page.length === PAGE_SIZE && items.length < maxItems) {
    page = await loadPageAfter(items.at(-1).id);
    items.push(...page);
  }
  return items;
}

// These two take an entry of the outbox.
const conversationIdOf = ({ channel }) => channel.slice("chat:".length);
const isUploading = ({ fileName, data }) => Boolean(fileName) && !data.attachment;

// A connection that reconnects by itself, and keeps a copy of the user's conversations up to date.
// It calls `onChange` when there is something new to show, and `onError` after a permanent error. If
// the error means that a message was not sent, `onError` also gets that entry of the outbox.
class Client {
  // The conversations by id. Each has the fields that `GET /conversations` returns, and these:
  // - `messages`: the loaded messages, oldest first
  // - `firstOffset` and `offset`: the range of offsets that `messages` covers
  // - `epoch`: the server's name for this history, which it needs to resume after `offset`
  // - `receipts`: the offsets up to which messages count as `delivered` and as `read`
  // - `socket`: the socket that is subscribed to the conversation
  conversations = new Map();
  blockedUsers = new Set();
  // The messages that the server has not confirmed yet, each with its `channel` and `data`. A
  // message with a file also has a `fileName`, and gets `data.attachment` once it is uploaded.
  outbox;
  isOnline = false;
  // Whether the server has closed the connection for good.
  isClosed = false;

  #socket;
  #silenceTimer;
  #lastCommandId = 0;
  #unsentCommands = [];
  #replyHandlers = new Map();
  // By channel, a promise that resolves when the last message so far has left the outbox.
  #publishQueues = new Map();
  // The `file` and the `AbortController` of each message with a file. A reload loses both.
  #uploads = new WeakMap();

  #openId;
  #inboxSocket;
  #queuedSync;
  #syncQueue = Promise.resolve();

  constructor(name, token, { onChange, onError }) {
    this.name = name;
    this.token = token;
    this.onChange = onChange;
    this.onError = onError;

    // Send the messages that were still unconfirmed when the page was reloaded.
    this.outbox = JSON.parse(sessionStorage.getItem(`outbox ${name}`)) ?? [];
    for (const message of this.outbox) this.#publish(message);

    this.#connect();
  }

  async fetchJson(path, options) {
    const response = await request(path, { ...options, token: this.token });
    return readJson(response);
  }

  // Sends a request that changes something, such as the members of a group, and then reloads the
  // conversations and the blocked users.
  async requestAndSync(method, path) {
    await request(path, { method, token: this.token });
    await this.#scheduleSync();
  }

  // Reloads the conversations and the blocked users.
  sync() {
    return this.#scheduleSync();
  }

  // Sends a command over the socket, and returns the server's reply.
  call(method, parameters) {
    if (!this.isOnline && method !== "connect") return Promise.reject(NO_CONNECTION);

    // Send all commands of this tick in one frame, so that the server can authorize all of their
    // subscriptions with one query.
    if (this.#unsentCommands.length === 0) Promise.resolve().then(() => this.#flushCommands());

    this.#lastCommandId++;
    const id = this.#lastCommandId;
    this.#unsentCommands.push(JSON.stringify({ id, [method]: parameters }));

    return new Promise((resolve, reject) => {
      this.#replyHandlers.set(id, (reply) => {
        if (reply.error) reject(reply.error);
        else resolve(reply[method]);
      });
    });
  }

  // Sends a `text` or a `file`, which stays in the outbox until the server accepts or refuses it.
  send(conversationId, { text, file }) {
    const clientId = crypto.getRandomValues(new BigUint64Array(1))[0].toString(36);
    const message = {
      channel: `chat:${conversationId}`,
      data: { client_id: clientId, text },
      fileName: file?.name,
    };
    if (file) this.#uploads.set(message, { file, controller: new AbortController() });

    this.#setOutbox([...this.outbox, message]);
    this.#publish(message);
  }

  // Gives up a message whose file is not uploaded yet, so that the messages behind it can go.
  cancelUpload(message) {
    if (!isUploading(message)) return;

    this.#uploads.get(message)?.controller.abort();
    this.#removeFromOutbox(message);
  }

  // Marks a conversation as open, so that it is subscribed to even if the user has too many.
  follow(conversationId) {
    this.#openId = conversationId;
    this.#scheduleSync();
  }

  isSubscribed(conversation) {
    return conversation.socket === this.#socket;
  }

  async loadEarlierMessages(conversation) {
    const since = { offset: conversation.firstOffset, epoch: conversation.epoch };
    const { publications } = await this.call("history", {
      channel: `chat:${conversation.id}`,
      since,
      limit: HISTORY_PAGE_SIZE,
      reverse: true,
    });

    // Drop the page if another call has added it in the meantime, or if the history was reset.
    if (since.offset !== conversation.firstOffset) return;

    conversation.messages.unshift(...publications.reverse());
    conversation.firstOffset -= publications.length;
    this.onChange();
  }

  #flushCommands() {
    if (this.#unsentCommands.length === 0) return;

    const commands = this.#unsentCommands.splice(0);
    this.#socket.send(commands.join("\n"));
  }

  // Publishes one message of a conversation at a time, so that no message overtakes another, not
  // even one that has to upload its file first.
  #publish(message) {
    const previous = this.#publishQueues.get(message.channel) ?? Promise.resolve();
    const published = previous
      .then(() => this.#deliver(message))
      .catch((error) => this.onError(error, message))
      .then(() => this.#removeFromOutbox(message));
    this.#publishQueues.set(message.channel, published);
  }

  // Retrying is safe, because the server recognizes a repeated message by its `client_id`.
  async #deliver(message) {
    if (isUploading(message)) await retry(() => this.#upload(message));

    const { channel, data } = message;
    const isCanceled = !this.outbox.includes(message);
    if (!isCanceled) await retry(() => this.call("publish", { channel, data }));
  }

  async #upload(message) {
    if (!this.#uploads.has(message)) throw { message: "You left the page during its upload." };

    const { file, controller } = this.#uploads.get(message);
    const { signal } = controller;
    if (signal.aborted) return;

    // Do not leave this to the server. If it closes the connection before the browser has read its
    // refusal, the upload would be retried forever.
    if (file.size > MAX_UPLOAD_BYTES) {
      throw { message: `This is too large: the limit is ${formatSize(MAX_UPLOAD_BYTES)}.` };
    }

    const path = `/conversations/${conversationIdOf(message)}/attachments`;
    const response = await request(path, { method: "POST", body: file, signal, token: this.token });
    const { id } = await readJson(response);

    // Save the outbox again, because from here on, the message survives a reload.
    message.data.attachment = id;
    this.#setOutbox(this.outbox);
  }

  #removeFromOutbox(message) {
    this.#setOutbox(this.outbox.filter((other) => other !== message));
  }

  #setOutbox(messages) {
    this.outbox = messages;
    sessionStorage.setItem(`outbox ${this.name}`, JSON.stringify(messages));
    this.onChange();
  }

  #connect() {
    const socket = new WebSocket(`${location.origin.replace("http", "ws")}/connection/websocket`);
    this.#socket = socket;

    socket.onopen = () => this.#authenticate(socket);
    socket.onclose = (event) => this.#handleDisconnect(socket, event);
    socket.onmessage = ({ data }) => {
      clearTimeout(this.#silenceTimer);
      this.#silenceTimer = setTimeout(() => this.#handleDisconnect(socket), SILENCE_TIMEOUT_MS);

      for (const line of data.split("\n")) this.#receive(JSON.parse(line));
    };
  }

  async #authenticate(socket) {
    try {
      await this.call("connect", { token: this.token });
      this.isOnline = true;
      removeErrorMessage(NO_CONNECTION.message);
      this.#scheduleSync();
    } catch {
      socket.close();
    }
  }

  // Fails all pending commands, and reconnects unless the close code forbids it.
  #handleDisconnect(socket, { code, reason } = {}) {
    clearTimeout(this.#silenceTimer);
    socket.onmessage = null;
    socket.onclose = null;
    socket.close();

    this.isOnline = false;
    this.isClosed = code >= FIRST_PERMANENT_CLOSE_CODE;
    for (const handleReply of this.#replyHandlers.values()) handleReply({ error: NO_CONNECTION });
    this.#replyHandlers.clear();
    this.#unsentCommands = [];
    this.onChange();

    if (code === UNAUTHORIZED_CLOSE_CODE) {
      this.onError({ message: "This session has ended. Reload the page." });
      dispatchEvent(new Event("unauthorized"));
      return;
    }
    if (this.isClosed) {
      this.onError({ message: `Disconnected: ${reason}.` });
      return;
    }

    // The delay is random, so that the clients of a restarted server do not all return at once.
    const delayMs = 300 + 700 * Math.random();
    setTimeout(() => this.#connect(), delayMs);
  }

  #receive({ id, push, ...reply }) {
    if (id) {
      this.#replyHandlers.get(id)(reply);
      this.#replyHandlers.delete(id);
    } else if (push) {
      this.#applyPush(push);
      this.onChange();
    } else {
      // An empty object is a ping, and the pong looks the same.
      this.#socket.send("{}");
    }
  }

  #applyPush({ channel, unsubscribe, pub: publication }) {
    const [namespace, id] = channel.split(":");
    if (unsubscribe) {
      this.conversations.delete(id);
      this.#scheduleSync();
      return;
    }

    // The user's inbox channel, such as `chat:@ada`, announces new conversations.
    if (id.startsWith("@")) {
      this.#scheduleSync();
      return;
    }

    const conversation = this.conversations.get(id);
    if (!conversation) return;

    if (namespace === "receipts") {
      conversation.receipts = publication.data;
      return;
    }

    // Skip messages that we already have. They can arrive again if a subscription is retried.
    if (publication.offset > conversation.offset) {
      conversation.messages.push(publication);
      conversation.offset = publication.offset;
    }
  }

  // Runs `#sync` after the current one has finished. Callers share a run that has not started yet.
  #scheduleSync() {
    if (this.#queuedSync) return this.#queuedSync;

    const startSync = () => {
      this.#queuedSync = null;
      return this.#sync();
    };
    this.#queuedSync = this.#syncQueue
      .then(() => retry(startSync))
      .catch(this.onError)
      .then(this.onChange);

    // Every invitation triggers a sync, so a stranger could use up this user's rate limit by
    // sending many. To prevent that, pause between syncs for one millisecond per conversation.
    this.#syncQueue = this.#queuedSync.then(() => pause(this.conversations.size));
    return this.#queuedSync;
  }

  // Reloads the blocked users and the conversations, and updates the subscriptions to match.
  async #sync() {
    if (!this.isOnline) return;

    await this.#subscribeToInbox();
    await this.#reloadLists();

    const ranked = [...this.conversations.values()].sort((a, b) => this.#rank(a) - this.#rank(b));
    const wanted = ranked.slice(0, MAX_SUBSCRIBED_CONVERSATIONS);
    const surplus = ranked.slice(MAX_SUBSCRIBED_CONVERSATIONS);
    await Promise.all(surplus.map((conversation) => this.#unsubscribe(conversation)));
    await Promise.all(wanted.map((conversation) => this.#subscribe(conversation)));
  }

  async #subscribeToInbox() {
    const socket = this.#socket;
    if (this.#inboxSocket === socket) return;

    await this.call("subscribe", { channel: `chat:@${this.name}` });
    this.#inboxSocket = socket;
  }

  async #reloadLists() {
    // Retry each request separately. If a failure sent us back to the first page, a long list
    // could hit the rate limit on every attempt.
    const load = (path) => retry(() => this.fetchJson(path));

    this.blockedUsers = new Set(await load("/blocks"));

    const firstPage = await load("/conversations");
    const summaries = await loadRemainingPages(firstPage, (id) =>
      load(`/conversations?after=${id}`),
    );

    const conversations = new Map();
    for (const summary of summaries) {
      const conversation = this.conversations.get(summary.id) ?? { messages: [], receipts: {} };
      conversations.set(summary.id, Object.assign(conversation, summary));
    }
    this.conversations = conversations;
  }

  // Decides which conversations get a subscription if there are too many: lower ranks come first.
  // Anybody can add this user to groups, so other people's groups rank low until the user has read
  // them, and lowest if the user has blocked their owner. That way, a stranger's groups cannot
  // displace the conversations that the user takes part in.
  #rank({ id, title, owner, read, socket }) {
    if (id === this.#openId) return 0;
    if (!title || owner === this.name) return 1;
    if (this.blockedUsers.has(owner)) return 5;
    if (read > 0) return 2;
    return socket ? 3 : 4;
  }

  async #unsubscribe(conversation) {
    if (!this.isSubscribed(conversation)) return;

    conversation.socket = null;
    await this.call("unsubscribe", { channel: `chat:${conversation.id}` });
    await this.call("unsubscribe", { channel: `receipts:${conversation.id}` });
  }

  async #subscribe(conversation) {
    if (this.isSubscribed(conversation)) return;

    const socket = this.#socket;
    try {
      await Promise.all([
        this.#subscribeToMessages(conversation),
        this.call("subscribe", { channel: `receipts:${conversation.id}` }),
      ]);
      conversation.socket = socket;
    } catch (error) {
      if (error.code !== PERMISSION_DENIED) throw error;

      // The user was removed from the conversation after we had loaded the list.
      this.conversations.delete(conversation.id);
    }
  }

  // Subscribes to new messages, and asks the server to also send those that we have missed.
  async #subscribeToMessages(conversation) {
    const { id, offset, epoch } = conversation;
    const reply = await this.call("subscribe", {
      channel: `chat:${id}`,
      recover: Boolean(epoch),
      offset,
      epoch,
    });
    // The epoch also changes when the server restarts, although the history goes on.
    conversation.epoch = reply.epoch;
    if (reply.recovered) return;

    // Either this is the first subscription, or the database has lost messages in a restore or a
    // failover. In both cases, start without messages at the server's current position.
    conversation.messages = [];
    conversation.offset = reply.offset;
    conversation.firstOffset = reply.offset + 1;
  }
}
