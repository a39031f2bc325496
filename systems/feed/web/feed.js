// A small Mastodon client. This file calls the API and draws its entities.
const number = (value) => value.toLocaleString("en", { maximumFractionDigits: 1 });
const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
const press = (group, value) =>
  [...group.children].forEach((button) => (button.ariaPressed = button.value === value));
const choose = (group, action) =>
  [...group.children].forEach((button) => (button.onclick = () => action(button.value)));

addEventListener("unhandledrejection", (event) => {
  event.preventDefault();
  Object.assign($("error"), { textContent: event.reason.message, hidden: false });
});
addEventListener("click", () => ($("error").hidden = true));

async function request(method, path, body, headers) {
  const response = await fetch(path, {
    method,
    headers,
    body: body instanceof FormData ? body : JSON.stringify(body),
  });
  if (response.ok) return response;

  const { error, detail } = await response
    .json()
    .catch(() => ({ error: "The service does not answer. Try again." }));
  throw new Error(error ?? detail);
}
const api = async (method, path, ...rest) =>
  (await request(method, `/api/v1/${path}`, ...rest)).json();

function age(time) {
  const minutes = Math.floor((Date.now() - new Date(time)) / 60_000);
  if (minutes < 60) return minutes < 1 ? "now" : `${minutes} min`;
  return minutes < 2880 ? `${Math.floor(minutes / 60)} h` : `${Math.floor(minutes / 1440)} days`;
}

// Returns a function that sets the properties of a part of `root`.
const setter = (root) => (selector, properties) =>
  Object.assign(root.querySelector(selector), properties);

function drawName(set, { acct, id }) {
  const hue = ["deny", "pass", "slow", "drain"][
    [...acct].reduce((sum, letter) => sum + letter.charCodeAt(0), 0) % 4
  ];
  set(".avatar", { textContent: acct[0].toUpperCase(), className: `avatar ${hue}` });
  set(".name", { textContent: acct, href: `#user=${id}` });
}

function drawUser(user) {
  const article = cloneTemplate("user");
  const set = setter(article);
  drawName(set, user);
  set(".when", {
    textContent: `${count(user.statuses_count, "post")} · ${count(user.followers_count, "follower")}`,
  });
  return article;
}

function drawPost(entry) {
  const post = entry.reblog ?? entry;
  const article = cloneTemplate("post");
  const set = setter(article);

  const note = entry.reblog
    ? ` · boosted by ${entry.account.acct}`
    : post.in_reply_to_id
      ? " · reply"
      : "";
  drawName(set, post.account);
  set(".when", { textContent: age(post.created_at) + note });
  set(".tag", { textContent: entry.pulled ? "pulled" : "pushed" }).classList.add(
    entry.pulled ? "drain" : "pass",
  );

  set("details", { open: !post.sensitive });
  set("summary", {
    textContent: post.spoiler_text || "Sensitive content",
    hidden: !post.sensitive,
  });
  // The server has escaped the text, as it must for all clients.
  set(".text", { innerHTML: post.content });
  set(".media").append(
    ...post.media_attachments.map(({ type, url, description }) =>
      element(type === "video" ? "video" : "img", {
        src: new URL(url).pathname,
        alt: description,
        controls: true,
      }),
    ),
  );

  const toggle = (label, total, isOn, action) => ({
    textContent: `${label} ${total || ""}`,
    ariaPressed: isOn,
    async onclick() {
      const answer = await api("POST", `statuses/${post.id}/${isOn ? "un" : ""}${action}`);
      const changed = answer.reblog ?? answer;
      const next = drawPost(entry.reblog ? { ...entry, reblog: changed } : changed);
      next.prepend(...article.querySelectorAll(".cause"));
      article.replaceWith(next);
      next.querySelector(`.${this.className}`).focus();
    },
  });
  set(".like", toggle("Like", post.favourites_count, post.favourited, "favourite"));
  set(".boost", toggle("Boost", post.reblogs_count, post.reblogged, "reblog"));

  set(".reply", { textContent: `Reply ${post.replies_count || ""}` }).onclick = async () => {
    await go(`post=${post.id}`);
    $("text").focus();
  };
  set(".delete", { hidden: post.account.id !== me.id }).onclick = async () => {
    if (!confirm("Delete this post?")) return;
    await api("DELETE", `statuses/${post.id}`);
    article.remove();
  };
  return article;
}

function drawNotification({ type, account, status, created_at }) {
  const verb = {
    mention: "mentioned you",
    favourite: "liked your post",
    reblog: "boosted your post",
    follow: "followed you",
  }[type];
  const sender = element("a", { textContent: account.acct, href: `#user=${account.id}` });
  const article = status ? drawPost(status) : drawUser(account);
  article.prepend(element("p", { className: "cause" }, sender, ` ${verb} · ${age(created_at)}`));
  return article;
}

function drawProfile(user, relationship) {
  const set = setter($("profile"));
  const joined = new Date(user.created_at).toLocaleDateString("en", {
    month: "long",
    year: "numeric",
  });
  drawName(set, user);
  set(".when", {
    textContent: `Joined in ${joined}${relationship.followed_by ? " · follows you" : ""}`,
  });

  const link = (selector, textContent, view) =>
    set(selector, {
      textContent,
      href: `#${view}=${user.id}`,
      ariaCurrent: view === currentView().name,
    });
  link(".posts", count(user.statuses_count, "post"), "user");
  link(".followers", count(user.followers_count, "follower"), "followers");
  link(".following", `${number(user.following_count)} following`, "following");

  set("#follow", {
    hidden: user.id === me.id,
    textContent: relationship.following ? "Unfollow" : "Follow",
    async onclick() {
      const changed = await api(
        "POST",
        `accounts/${user.id}/${relationship.following ? "un" : ""}follow`,
      );
      drawProfile(await api("GET", `accounts/${user.id}`), changed);
    },
  });
}
