// Uses the shortener through the official client of Shlink, another URL shortener.
import assert from "node:assert/strict";
import { get } from "node:http";
import { ShlinkApiClient } from "@shlinkio/shlink-js-sdk";
import { NodeHttpClient } from "@shlinkio/shlink-js-sdk/node";
import { waitUntil } from "./wait.mjs";

const [baseUrl, apiKey] = process.argv.slice(2);
const client = new ShlinkApiClient(new NodeHttpClient(), { baseUrl, apiKey });

// Record which of the client's methods are called, to check at the end that all were tested.
const calledMethods = new Set();
const methods = Object.getOwnPropertyNames(ShlinkApiClient.prototype).filter(
  (name) => name !== "constructor",
);
for (const name of methods) {
  client[name] = (...args) => {
    calledMethods.add(name);
    return ShlinkApiClient.prototype[name].apply(client, args);
  };
}

const assertFails = (call, type) =>
  assert.rejects(call, { type: `https://shlink.io/api/error/${type}` });
const listCodes = async (filter) =>
  (await client.listShortUrls(filter)).data.map((link) => link.shortCode);
const countItems = async (list) => (await list).pagination.totalItems;

// Requests a path, and returns the target of the redirect, or the status if there is no redirect.
// It uses `get`, because `fetch` cannot set the `Host` header.
function visit(path, headers) {
  return new Promise((resolve) => {
    get(baseUrl + path, { headers }, (response) => {
      response.resume();
      resolve(response.headers.location ?? response.statusCode);
    });
  });
}

const created = await client.createShortUrl({
  longUrl: "https://example.com/first",
  customSlug: "first",
});
assert.equal(created.shortCode, "first");
assert.equal(created.shortUrl, `${baseUrl}/first`);
const other = await client.createShortUrl({
  longUrl: "https://example.com/other",
  validUntil: "2099-01-01T00:00:00+01:00",
});
assert.equal(other.shortCode.length, 7);
assert.equal(Date.parse(other.meta.validUntil), Date.parse("2099-01-01T00:00:00+01:00"));

// Of these two visits, only the browser's is recorded, because the other one comes from a bot.
for (const agent of ["Firefox/140.0", "Slackbot 1.0"]) {
  const response = await fetch(created.shortUrl, {
    redirect: "manual",
    headers: { "user-agent": agent, referer: "https://news.example/" },
  });
  assert.equal(response.status, 302);
}
const getVisits = () => client.getShortUrlVisits({ shortCode: "first" });
const POLLING = { timeoutMs: 30_000, intervalMs: 100 };
await waitUntil("a visit is recorded", async () => (await getVisits()).data.length > 0, POLLING);
const visits = await getVisits();
assert.equal(visits.pagination.totalItems, 1);
assert.equal(visits.data[0].referer, "https://news.example/");
assert.equal(visits.data[0].userAgent, "Firefox/140.0");

const list = await client.listShortUrls({ itemsPerPage: 1 });
assert.deepEqual(
  [list.pagination.totalItems, list.pagination.pagesCount, list.data.length],
  [2, 2, 1],
);
const found = await client.listShortUrls({ searchTerm: "com/FIRST" });
assert.deepEqual(
  found.data.map((link) => [link.shortCode, link.visitsSummary.total]),
  [["first", 1]],
);

// An update keeps the fields that it leaves out, and `null` removes a value.
const first = { shortCode: "first" };
await client.updateShortUrl(first, {
  title: "100% off",
  tags: ["Big Sale", "b"],
  crawlable: true,
  maxVisits: 1,
});
assert.deepEqual(await listCodes({ excludeMaxVisitsReached: true }), [other.shortCode]);
const edited = await client.updateShortUrl(first, { maxVisits: null });
assert.deepEqual(
  [edited.title, edited.tags, edited.meta.maxVisits],
  ["100% off", ["b", "big-sale"], null],
);
assert.equal(
  await (await fetch(`${baseUrl}/robots.txt`)).text(),
  "User-agent: *\nAllow: /first$\nDisallow: /\n",
);
await client.updateShortUrl(other, { tags: ["b"], validUntil: "2001-01-01T00:00:00Z" });
await assertFails(client.updateShortUrl(first, { longUrl: "javascript:1" }), "invalid-data");
await assertFails(
  client.createShortUrl({ longUrl: created.longUrl, customSlug: "first" }),
  "non-unique-slug",
);
assert.equal(
  (await client.createShortUrl({ longUrl: created.longUrl, findIfExists: true })).shortCode,
  "first",
);

// Links can be filtered, sorted, and listed in pages.
const filterCases = [
  [{ tags: ["nothing"] }, []],
  [{ tags: ["b", "big-sale"] }, [other.shortCode, "first"]],
  [{ tags: ["b", "big-sale"], tagsMode: "all" }, ["first"]],
  [{ excludeTags: ["big-sale"] }, [other.shortCode]],
  [{ searchTerm: "%" }, ["first"]],
  [{ excludePastValidUntil: true }, ["first"]],
  [{ startDate: "2099-01-01T00:00:00Z" }, []],
  [{ orderBy: { field: "visits", dir: "DESC" } }, ["first", other.shortCode]],
  [{ page: "2", itemsPerPage: 1 }, ["first"]],
];
for (const [filter, expected] of filterCases) {
  assert.deepEqual(await listCodes(filter), expected, JSON.stringify(filter));
}

assert.equal(
  await countItems(client.getShortUrlVisits(first, { endDate: "1999-12-31T00:00:00Z" })),
  0,
);
for (const list of [
  client.getTagVisits("b"),
  client.getDomainVisits("DEFAULT"),
  client.getNonOrphanVisits({ excludeBots: true }),
]) {
  assert.equal(await countItems(list), 1);
}

// Tags have statistics, and can be renamed and deleted.
const { data: tags } = await client.tagsStats();
assert.deepEqual(
  tags.map((tag) => [tag.tag, tag.shortUrlsCount, tag.visitsSummary.total]),
  [
    ["b", 2, 1],
    ["big-sale", 1, 1],
  ],
);
await assertFails(client.editTag({ oldName: "b", newName: "big-sale" }), "tag-conflict");
await assertFails(client.editTag({ oldName: "nothing", newName: "c" }), "tag-not-found");
await client.editTag({ oldName: "b", newName: "c" });
await client.deleteTags(["big-sale"]);
assert.deepEqual((await client.listTags()).data, ["c"]);
assert.equal(await countItems(client.listShortUrls({ tags: ["c"] })), 2);

// Visits to paths without a link are recorded as "orphan visits".
for (const path of ["/unknown", "/no/code"]) assert.equal(await visit(path), 404);
const hasBothVisits = async () => (await countItems(client.getOrphanVisits())) >= 2;
await waitUntil("both visits are recorded", hasBothVisits, POLLING);
assert.deepEqual(
  (await client.getOrphanVisits({ type: "regular_404" })).data.map((visit) => visit.visitedUrl),
  [`${baseUrl}/no/code`],
);
const overview = await client.getVisitsOverview();
assert.deepEqual([overview.nonOrphanVisits.total, overview.orphanVisits.total], [1, 2]);
assert.deepEqual(await client.deleteOrphanVisits(), { deletedVisits: 2 });
assert.deepEqual(await client.deleteShortUrlVisits(first), { deletedVisits: 1 });
assert.equal((await client.getShortUrl(first)).visitsSummary.total, 0);

// A new link can have a shorter code, and a date before which it does not redirect.
const notYetValid = await client.createShortUrl({
  longUrl: created.longUrl,
  shortCodeLength: 4,
  validSince: "2099-01-01T00:00:00Z",
  findIfExists: true,
});
assert.deepEqual(
  [notYetValid.shortCode.length, await visit(`/${notYetValid.shortCode}`)],
  [4, 404],
);
await client.updateShortUrl(first, { forwardQuery: false });

// Redirect rules choose the target from the request. The first rule that matches wins.
const redirectRule = (type, matchValue, matchKey = null) => ({
  longUrl: `https://example.com/${type}`,
  conditions: [{ type, matchKey, matchValue }],
});
const redirectRules = [
  redirectRule("device", "ios"),
  redirectRule("language", "de"),
  redirectRule("query-param", "1", "a"),
  redirectRule("ip-address", "10.0.0.0/8"),
  redirectRule("after-date", "2099-01-01T00:00:00Z"),
];
await client.setShortUrlRedirectRules(first, { redirectRules });
assert.deepEqual((await client.getShortUrlRedirectRules(first)).redirectRules[1], {
  ...redirectRules[1],
  priority: 2,
});
assert.equal(await visit("/first?a=1", { "user-agent": "iPhone" }), "https://example.com/device");
assert.equal(
  await visit("/first", { "accept-language": "de-AT,en;q=0.5" }),
  "https://example.com/language",
);
assert.equal(await visit("/first?a=1"), "https://example.com/query-param");
assert.equal(await visit("/first?a=2", { "accept-language": "en,de;q=0.5" }), created.longUrl);
for (const invalid of [
  redirectRule("geolocation-city-name", "Rome"),
  redirectRule("device", "toaster"),
]) {
  await assertFails(
    client.setShortUrlRedirectRules(first, { redirectRules: [invalid] }),
    "invalid-data",
  );
}

// Each domain has its own codes and redirects.
const domain = "sho.rt";
const second = await client.createShortUrl({
  longUrl: "https://example.com/second",
  customSlug: "first",
  domain,
});
assert.equal(second.shortUrl, "http://sho.rt/first");
assert.equal((await client.getShortUrl(second)).longUrl, second.longUrl);
assert.equal(await visit("/first", { host: domain }), second.longUrl);
await client.editDomainRedirects({
  domain,
  baseUrlRedirect: "https://example.com/home",
  regular404Redirect: "https://example.com/",
});
await client.editDomainRedirects({ domain, regular404Redirect: null });
assert.deepEqual(
  [await visit("/", { host: domain }), await visit("/a/b", { host: domain }), await visit("/")],
  ["https://example.com/home", 404, 200],
);
assert.deepEqual(
  (await client.listDomains()).data.map(({ domain }) => domain),
  [new URL(baseUrl).host, domain],
);

assert.equal((await client.health()).status, "pass");
await assertFails(client.mercureInfo(), "mercure-not-configured");
await client.deleteShortUrl({ shortCode: "first" });
await assert.rejects(client.getShortUrl({ shortCode: "first" }), {
  type: "https://shlink.io/api/error/short-url-not-found",
});
const stranger = new ShlinkApiClient(new NodeHttpClient(), { baseUrl, apiKey: "wrong" });
await assert.rejects(stranger.listShortUrls(), {
  type: "https://shlink.io/api/error/invalid-api-key",
});
assert.deepEqual(
  methods.filter((name) => !calledMethods.has(name)),
  [],
);
console.log("passed");
