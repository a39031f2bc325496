// The first part of a small Mastodon client: it calls the API, and renders posts, users, and
// notifications.
//
// Defines `showError`, `request`, `loadJson`, `callApi`, `formatNumber`, `formatCount`,
// `markPressed`, `onButtonChosen`, `renderPost`, `renderUser`, `renderNotification`, and
// `showProfile`. Uses the globals of `views.js` and `shared.js`.

// The classes that give an avatar one of the theme's colors.
const AVATAR_COLORS = ["deny", "pass", "slow", "drain"];

const NOTIFICATION_TEXTS = {
  mention: "mentioned you",
  reply: "replied to your post",
  favourite: "liked your post",
  reblog: "boosted your post",
  follow: "followed you",
};

// The timeline entry that each article shows.
const entryOfArticle = new WeakMap();

// Shows an error's message until the next click.
function showError({ message }) {
  $("error").textContent = message;
  $("error").hidden = false;
}

// Event handlers leave their errors uncaught.
addEventListener("unhandledrejection", (event) => {
  event.preventDefault();
  showError(event.reason);
});
addEventListener("click", () => {
  $("error").hidden = true;
});

// Sends a request, and returns the response if it is successful.
async function request(method, path, body, headers) {
  const response = await fetchResponse(path, {
    method,
    headers,
    body: body instanceof FormData ? body : JSON.stringify(body),
  });
  if (!response.ok) throw await readError(response);
  return response;
}

async function requestJson(method, path, body, headers) {
  const response = await request(method, path, body, headers);
  return readJson(response);
}

/**
 * Loads data for the page, and repeats the request during an outage.
 * @param {string} path
 */
function loadJson(path) {
  return keepTrying(() => requestJson("GET", path), showError);
}

function callApi(method, path, body, headers) {
  return requestJson(method, `/api/v1/${path}`, body, headers);
}

const formatNumber = (value) => value.toLocaleString("en", { maximumFractionDigits: 1 });
const formatCount = (count, noun) => `${formatNumber(count)} ${noun}${count === 1 ? "" : "s"}`;

function formatAge(time) {
  const minutes = Math.floor((Date.now() - new Date(time)) / 60_000);
  if (minutes < 1) return "now";
  if (minutes < 60) return `${minutes} min`;

  const hours = Math.floor(minutes / 60);
  if (hours < 48) return `${hours} h`;
  return `${Math.floor(hours / 24)} days`;
}

// Marks the button with this value as the only pressed one in its group.
function markPressed(group, value) {
  for (const button of group.children) button.ariaPressed = button.value === value;
}

// Calls `handler` with a button's value whenever the user clicks a button of the group.
function onButtonChosen(group, handler) {
  for (const button of group.children) button.onclick = () => handler(button.value);
}

// Sets properties of the first element in `root` that matches the selector.
function setProperties(root, selector, properties) {
  Object.assign(root.querySelector(selector), properties);
}

// Fills in a user's name and avatar. The avatar's color is derived from the name.
function fillUserName(root, { acct, id }) {
  const hash = [...acct].reduce((sum, letter) => sum + letter.charCodeAt(0), 0);
  const color = AVATAR_COLORS[hash % AVATAR_COLORS.length];

  setProperties(root, ".avatar", {
    textContent: acct[0].toUpperCase(),
    className: `avatar ${color}`,
  });
  setProperties(root, ".name", { textContent: acct, href: `#user=${id}` });
}

function renderUser(user) {
  const article = cloneTemplate("user");
  const posts = formatCount(user.statuses_count, "post");
  const followers = formatCount(user.followers_count, "follower");

  fillUserName(article, user);
  setProperties(article, ".when", { textContent: `${posts} · ${followers}` });
  return article;
}

// Renders an entry of a timeline, which is either a post, or a boost that has the post in `reblog`.
function renderPost(entry) {
  const post = entry.reblog ?? entry;
  const article = cloneTemplate("post");
  entryOfArticle.set(article, entry);

  // The form above a thread replies to this post.
  if (isOpenPost(post)) article.ariaCurrent = true;

  fillUserName(article, post.account);
  setProperties(article, ".when", { textContent: formatPostByline(entry) });

  const tag = article.querySelector(".tag");
  tag.textContent = entry.pulled ? "pulled" : "pushed";
  tag.classList.add(entry.pulled ? "drain" : "pass");

  fillPostContent(article, post);
  fillPostButtons(article, post);
  return article;
}

/** @param {{ id: string }} post */
function isOpenPost({ id }) {
  const { name, value } = currentView();
  return name === "post" && value === id;
}

function formatPostByline(entry) {
  const post = entry.reblog ?? entry;
  const age = formatAge(post.created_at);

  if (entry.reblog) return `${age} · boosted by ${entry.account.acct}`;
  if (post.isParentMissing) return `${age} · reply to a missing post`;
  if (post.in_reply_to_id) return `${age} · reply`;
  return age;
}

function fillPostContent(article, post) {
  setProperties(article, "details", { open: !post.sensitive });
  setProperties(article, "summary", {
    textContent: post.spoiler_text || "Sensitive content",
    hidden: !post.sensitive,
  });

  // In Mastodon's API, `content` is HTML. It is safe to insert, because the server has escaped the
  // author's text.
  setProperties(article, ".text", { innerHTML: post.content });
  article.querySelector(".media").append(...post.media_attachments.map(renderAttachment));
}

function renderAttachment({ type, url, description }) {
  const tag = type === "video" ? "video" : "img";
  return createAttachment(tag, { src: new URL(url).pathname, alt: description });
}

function fillPostButtons(article, post) {
  setProperties(article, ".like", {
    textContent: `Like ${post.favourites_count || ""}`,
    ariaPressed: post.favourited,
    onclick: () => reactToPost(post, post.favourited ? "unfavourite" : "favourite"),
  });
  setProperties(article, ".boost", {
    textContent: `Boost ${post.reblogs_count || ""}`,
    ariaPressed: post.reblogged,
    onclick: () => reactToPost(post, post.reblogged ? "unreblog" : "reblog"),
  });
  setProperties(article, ".reply", {
    textContent: `Reply ${post.replies_count || ""}`,
    onclick: () => startReply(post),
  });
  setProperties(article, ".delete", {
    hidden: post.account.id !== me.id,
    onclick: () => deletePost(post),
  });
}

// Returns the articles that show a post. There can be several, such as the post and its boosts.
function articlesOf(postId) {
  return [...$("posts").children].filter((article) => {
    const entry = entryOfArticle.get(article);
    return (entry?.reblog ?? entry)?.id === postId;
  });
}

function showCounts(post) {
  for (const article of articlesOf(post.id)) fillPostButtons(article, post);
}

// Likes or boosts a post, or undoes that.
async function reactToPost(post, action) {
  const result = await callApi("POST", `statuses/${post.id}/${action}`);
  showCounts(result.reblog ?? result);

  if (action === "unreblog") {
    for (const article of articlesOf(post.id)) {
      const { reblog, account } = entryOfArticle.get(article);
      if (reblog && account.id === me.id) article.remove();
    }
  }
  if (action.endsWith("reblog")) await refreshProfile(me.id);
}

async function startReply(post) {
  await navigate(`post=${post.id}`);
  $("text").focus();
}

async function deletePost(post) {
  if (!confirm("Delete this post?")) return;

  await callApi("DELETE", `statuses/${post.id}`);
  const [article] = articlesOf(post.id);
  const neighbor = entryOfArticle.get(
    article?.previousElementSibling ?? article?.nextElementSibling,
  );
  for (const article of articlesOf(post.id)) article.remove();

  // The post's own view must no longer offer a reply, so show the thread from a remaining post.
  if (isOpenPost(post)) await navigate(neighbor ? `post=${neighbor.id}` : "", { replace: true });

  const parentId = post.in_reply_to_id;
  if (parentId && articlesOf(parentId).length > 0) {
    showCounts(await callApi("GET", `statuses/${parentId}`));
  }
  await refreshProfile(me.id);
}

function renderNotification({ type, account, status, created_at }) {
  const sender = element("a", { textContent: account.acct, href: `#user=${account.id}` });
  // Mastodon's API reports a reply as a mention.
  const isReply = type === "mention" && status.in_reply_to_account_id === me.id;
  const text = ` ${NOTIFICATION_TEXTS[isReply ? "reply" : type]} · ${formatAge(created_at)}`;

  const article = status ? renderPost(status) : renderUser(account);
  article.prepend(element("p", { className: "cause" }, sender, text));
  return article;
}

function showProfile(user, relationship) {
  const profile = $("profile");
  const createdAt = new Date(user.created_at);
  const month = createdAt.toLocaleDateString("en", { month: "long", year: "numeric" });
  const followsYou = relationship.followed_by ? " · follows you" : "";

  fillUserName(profile, user);
  setProperties(profile, ".when", { textContent: `Joined in ${month}${followsYou}` });

  const fillLink = (selector, view, textContent) => {
    const isCurrent = view === currentView().name;
    setProperties(profile, selector, {
      textContent,
      href: `#${view}=${user.id}`,
      ariaCurrent: isCurrent,
    });
  };
  fillLink(".posts", "user", formatCount(user.statuses_count, "post"));
  fillLink(".followers", "followers", formatCount(user.followers_count, "follower"));
  fillLink(".following", "following", `${formatNumber(user.following_count)} following`);

  setProperties(profile, "#follow", {
    hidden: user.id === me.id,
    textContent: relationship.following ? "Unfollow" : "Follow",
    onclick: ignoringRepeats(() => toggleFollow(user, relationship)),
  });
}

async function toggleFollow(user, relationship) {
  const action = relationship.following ? "unfollow" : "follow";
  await callApi("POST", `accounts/${user.id}/${action}`);
  await refreshProfile(user.id);
}

// Updates a user's profile if the current view shows it.
async function refreshProfile(userId) {
  const { name, value } = currentView();
  if (!VIEWS[name].hasProfile || value !== userId) return;

  const isCurrentView = viewGuard.watch();
  const profile = await keepTrying(() => loadProfile(userId), showError, isCurrentView);
  if (profile) showProfile(profile.user, profile.relationship);
}
