// The first part of a small Mastodon client: it calls the API, and renders posts, users, and
// notifications.
//
// Defines `request`, `requestJson`, `callApi`, `formatNumber`, `formatCount`, `markPressed`,
// `onButtonChosen`, `renderPost`, `renderUser`, `renderNotification`, and `showProfile`. Uses `me`,
// `navigate`, and `currentView` from `views.js`, and the helpers of `shared.js`.

// The classes that give an avatar one of the theme's colors.
const AVATAR_COLORS = ["deny", "pass", "slow", "drain"];

const NOTIFICATION_TEXTS = {
  mention: "mentioned you",
  favourite: "liked your post",
  reblog: "boosted your post",
  follow: "followed you",
};

// Event handlers leave their errors uncaught. The message is shown here, until the next click.
addEventListener("unhandledrejection", (event) => {
  event.preventDefault();
  $("error").textContent = event.reason.message;
  $("error").hidden = false;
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
  if (response.ok) return response;

  // Mastodon's errors have their message in `error`, and problem details have it in `detail`.
  const fallback = { error: NO_ANSWER_MESSAGE };
  const { error, detail } = await response.json().catch(() => fallback);
  throw new Error(error ?? detail);
}

async function requestJson(method, path, body, headers) {
  const response = await request(method, path, body, headers);
  return response.json();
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

  fillUserName(article, post.account);
  setProperties(article, ".when", { textContent: formatPostByline(entry) });

  const tag = article.querySelector(".tag");
  tag.textContent = entry.pulled ? "pulled" : "pushed";
  tag.classList.add(entry.pulled ? "drain" : "pass");

  fillPostContent(article, post);
  fillPostButtons(article, entry);
  return article;
}

function formatPostByline(entry) {
  const post = entry.reblog ?? entry;
  const age = formatAge(post.created_at);

  if (entry.reblog) return `${age} · boosted by ${entry.account.acct}`;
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
  return element(tag, { src: new URL(url).pathname, alt: description, controls: true });
}

function fillPostButtons(article, entry) {
  const post = entry.reblog ?? entry;

  setProperties(article, ".like", {
    textContent: `Like ${post.favourites_count || ""}`,
    ariaPressed: post.favourited,
    onclick: () =>
      reactToPost(article, entry, ".like", post.favourited ? "unfavourite" : "favourite"),
  });
  setProperties(article, ".boost", {
    textContent: `Boost ${post.reblogs_count || ""}`,
    ariaPressed: post.reblogged,
    onclick: () => reactToPost(article, entry, ".boost", post.reblogged ? "unreblog" : "reblog"),
  });
  setProperties(article, ".reply", {
    textContent: `Reply ${post.replies_count || ""}`,
    onclick: () => startReply(post),
  });
  setProperties(article, ".delete", {
    hidden: post.account.id !== me.id,
    onclick: () => deletePost(article, post),
  });
}

// Likes or boosts a post, or undoes that, and then replaces its article with an updated one.
async function reactToPost(article, entry, buttonSelector, action) {
  const post = entry.reblog ?? entry;
  const result = await callApi("POST", `statuses/${post.id}/${action}`);
  const updatedPost = result.reblog ?? result;
  const updatedArticle = renderPost(entry.reblog ? { ...entry, reblog: updatedPost } : updatedPost);

  // If the article is a notification, keep its first line, such as "bob mentioned you".
  updatedArticle.prepend(...article.querySelectorAll(".cause"));
  article.replaceWith(updatedArticle);
  updatedArticle.querySelector(buttonSelector).focus();
}

async function startReply(post) {
  await navigate(`post=${post.id}`);
  $("text").focus();
}

async function deletePost(article, post) {
  if (!confirm("Delete this post?")) return;

  await callApi("DELETE", `statuses/${post.id}`);
  article.remove();
}

function renderNotification({ type, account, status, created_at }) {
  const sender = element("a", { textContent: account.acct, href: `#user=${account.id}` });
  const text = ` ${NOTIFICATION_TEXTS[type]} · ${formatAge(created_at)}`;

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
  const updatedRelationship = await callApi("POST", `accounts/${user.id}/${action}`);
  const updatedUser = await callApi("GET", `accounts/${user.id}`);
  showProfile(updatedUser, updatedRelationship);
}
