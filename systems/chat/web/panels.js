// The panels of a phone. Each returns its elements. `act` sends a request, and then shows the panel again.

const button = (label, subject, onclick) =>
  element("button", { onclick, ariaLabel: `${label} ${subject}` }, label);
const row = (text, note, ...buttons) =>
  element(
    "div",
    { className: "row" },
    element("span", { className: "grow" }, text, element("small", {}, note)),
    ...buttons,
  );

function blockButton(client, user, act) {
  const isBlocked = client.blocked.has(user);
  return button(isBlocked ? "Unblock" : "Block", user, () =>
    act(isBlocked ? "DELETE" : "PUT", `/blocks/${user}`),
  );
}

function directPanel(client, peer, act) {
  const effect =
    "A blocked user cannot write to you or add you to groups. In groups that you share, their messages are hidden.";
  return [
    element("h2", {}, "Direct conversation"),
    withKey(
      peer,
      row(peer, client.blocked.has(peer) ? "blocked" : "", blockButton(client, peer, act)),
    ),
    element("p", { className: "soft" }, effect),
  ];
}

async function groupPanel(client, { id, owner }, act) {
  const path = `/conversations/${id}/members`;
  const members = Object.keys(await client.json(path));
  const isOwner = owner === client.name;

  const rows = members.map((user) => {
    const isSelf = user === client.name;
    const notes = [
      isSelf && "you",
      user === owner && "owner",
      client.blocked.has(user) && "blocked",
    ].filter(Boolean);
    const remove = isOwner ? button("Remove", user, () => act("DELETE", `${path}/${user}`)) : "";
    return withKey(
      user,
      row(user, notes.join(" · "), ...(isSelf ? [] : [blockButton(client, user, act), remove])),
    );
  });

  const input = element("input", {
    placeholder: "Name",
    ariaLabel: "New member",
    autocapitalize: "none",
    required: true,
  });
  const add = element("form", { className: "row" }, input, element("button", {}, "Add member"));
  add.onsubmit = (event) => {
    event.preventDefault();
    act("PUT", `${path}/${encodeURIComponent(input.value.trim().toLowerCase())}`);
  };

  const leave = () =>
    confirm("Leave this group? Nobody can add you again until you allow it in your settings.") &&
    act("DELETE", `${path}/${client.name}`);
  return [
    element("h2", {}, members.length === 1 ? "1 member" : `${members.length} members`),
    ...rows,
    isOwner ? add : "",
    element("button", { onclick: leave }, "Leave group"),
  ];
}

async function settingsPanel(client, act) {
  const departures = await client.json("/departures");
  for (
    let page = departures;
    page.length === 100 && departures.length < 1000;
    departures.push(...page)
  ) {
    page = await client.json(`/departures?after=${departures.at(-1).id}`);
  }

  const { used, quota, attachments } = await client.json("/attachments");
  for (
    let page = attachments;
    page.length === 100 && attachments.length < 1000;
    attachments.push(...page)
  ) {
    page = (await client.json(`/attachments?after=${attachments.at(-1).id}`)).attachments;
  }
  attachments.sort((a, b) => b.size - a.size);

  const size = (bytes) =>
    bytes < 1e6
      ? `${Math.ceil(bytes / 1e3)} kB`
      : `${(bytes / 1e6).toLocaleString([], { maximumFractionDigits: 1 })} MB`;
  const uploads = attachments.map(({ id, type, size: bytes, at }) => {
    const remove = () =>
      confirm("Delete this upload for all members?") && act("DELETE", `/attachments/${id}`);
    return row(
      type,
      `${size(bytes)} · ${new Date(at).toLocaleDateString()}`,
      button("Delete", type, remove),
    );
  });
  const blocks = [...client.blocked].map((user) => row(user, "", blockButton(client, user, act)));
  const groups = departures.map(({ id, title }) =>
    row(
      title,
      "Its owner cannot add you again.",
      button("Allow", title, () => act("DELETE", `/departures/${id}`)),
    ),
  );

  return [
    element("h2", {}, "Blocked users"),
    ...(blocks.length ? blocks : [element("p", { className: "soft" }, "You have blocked nobody.")]),
    ...(groups.length ? [element("h2", {}, "Groups that you have left"), ...groups] : []),
    element("h2", {}, `Your uploads: ${size(used)} of ${size(quota)}`),
    ...uploads,
  ];
}
