// Uses the shortener through the official client of Shlink, another URL shortener.
import assert from "node:assert/strict";
import { get } from "node:http";
import { ShlinkApiClient } from "@shlinkio/shlink-js-sdk";
import { NodeHttpClient } from "@shlinkio/shlink-js-sdk/node";

const [baseUrl, apiKey] = process.argv.slice(2);
const client = new ShlinkApiClient(new NodeHttpClient(), { baseUrl, apiKey });
const called = new Set();
const methods = Object.getOwnPropertyNames(ShlinkApiClient.prototype).filter(
  (name) => name !== "constructor",
);
for (const name of methods)
  client[name] = (...all) => called.add(name) && ShlinkApiClient.prototype[name].apply(client, all);
const fails = (call, type) => assert.rejects(call, { type: `https://shlink.io/api/error/${type}` });
const codes = async (filter) =>
  (await client.listShortUrls(filter)).data.map((link) => link.shortCode);
const total = async (list) => (await list).pagination.totalItems;
// Returns the target or the status. Unlike `fetch`, `get` can set `Host`.
const visit = (path, headers) =>
  new Promise((done) =>
    get(baseUrl + path, { headers }, (answer) =>
      done(answer.resume().headers.location ?? answer.statusCode),
    ),
  );

const made = await client.createShortUrl({
  longUrl: "https://example.com/first",
  customSlug: "first",
});
assert.equal(made.shortCode, "first");
assert.equal(made.shortUrl, `${baseUrl}/first`);
const other = await client.createShortUrl({
  longUrl: "https://example.com/other",
  validUntil: "2099-01-01T00:00:00+01:00",
});
assert.equal(other.shortCode.length, 7);
assert.equal(Date.parse(other.meta.validUntil), Date.parse("2099-01-01T00:00:00+01:00"));

for (const agent of ["Firefox/140.0", "Slackbot 1.0"]) {
  const response = await fetch(made.shortUrl, {
    redirect: "manual",
    headers: { "user-agent": agent, referer: "https://news.example/" },
  });
  assert.equal(response.status, 302);
}
let visits;
for (let attempt = 0; attempt < 100 && !visits?.data.length; attempt++) {
  await new Promise((done) => setTimeout(done, 100));
  visits = await client.getShortUrlVisits({ shortCode: "first" });
}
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

// Changes keep the fields that they leave out, and `null` removes a value.
const first = { shortCode: "first" };
await client.updateShortUrl(first, {
  title: "100% off",
  tags: ["Big Sale", "b"],
  crawlable: true,
  maxVisits: 1,
});
assert.deepEqual(await codes({ excludeMaxVisitsReached: true }), [other.shortCode]);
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
await fails(client.updateShortUrl(first, { longUrl: "javascript:1" }), "invalid-data");
await fails(
  client.createShortUrl({ longUrl: made.longUrl, customSlug: "first" }),
  "non-unique-slug",
);
assert.equal(
  (await client.createShortUrl({ longUrl: made.longUrl, findIfExists: true })).shortCode,
  "first",
);

// Filters and orders.
for (const [filter, expected] of [
  [{ tags: ["nothing"] }, []],
  [{ tags: ["b", "big-sale"] }, [other.shortCode, "first"]],
  [{ tags: ["b", "big-sale"], tagsMode: "all" }, ["first"]],
  [{ excludeTags: ["big-sale"] }, [other.shortCode]],
  [{ searchTerm: "%" }, ["first"]],
  [{ excludePastValidUntil: true }, ["first"]],
  [{ startDate: "2099-01-01T00:00:00Z" }, []],
  [{ orderBy: { field: "visits", dir: "DESC" } }, ["first", other.shortCode]],
  [{ page: "2", itemsPerPage: 1 }, ["first"]],
])
  assert.deepEqual(await codes(filter), expected, JSON.stringify(filter));
assert.equal(await total(client.getShortUrlVisits(first, { endDate: "1999-12-31T00:00:00Z" })), 0);
for (const list of [
  client.getTagVisits("b"),
  client.getDomainVisits("DEFAULT"),
  client.getNonOrphanVisits({ excludeBots: true }),
]) {
  assert.equal(await total(list), 1);
}

// Tags.
const { data: tags } = await client.tagsStats();
assert.deepEqual(
  tags.map((tag) => [tag.tag, tag.shortUrlsCount, tag.visitsSummary.total]),
  [
    ["b", 2, 1],
    ["big-sale", 1, 1],
  ],
);
await fails(client.editTag({ oldName: "b", newName: "big-sale" }), "tag-conflict");
await fails(client.editTag({ oldName: "nothing", newName: "c" }), "tag-not-found");
await client.editTag({ oldName: "b", newName: "c" });
await client.deleteTags(["big-sale"]);
assert.deepEqual((await client.listTags()).data, ["c"]);
assert.equal(await total(client.listShortUrls({ tags: ["c"] })), 2);

// Visits without a link.
for (const path of ["/unknown", "/no/code"]) assert.equal(await visit(path), 404);
for (let attempt = 0; attempt < 200 && (await total(client.getOrphanVisits())) < 2; attempt++)
  await new Promise((done) => setTimeout(done, 100));
assert.deepEqual(
  (await client.getOrphanVisits({ type: "regular_404" })).data.map((visit) => visit.visitedUrl),
  [`${baseUrl}/no/code`],
);
const overview = await client.getVisitsOverview();
assert.deepEqual([overview.nonOrphanVisits.total, overview.orphanVisits.total], [1, 2]);
assert.deepEqual(await client.deleteOrphanVisits(), { deletedVisits: 2 });
assert.deepEqual(await client.deleteShortUrlVisits(first), { deletedVisits: 1 });
assert.equal((await client.getShortUrl(first)).visitsSummary.total, 0);

// Options of a new link.
const later = await client.createShortUrl({
  longUrl: made.longUrl,
  shortCodeLength: 4,
  validSince: "2099-01-01T00:00:00Z",
  findIfExists: true,
});
assert.deepEqual([later.shortCode.length, await visit(`/${later.shortCode}`)], [4, 404]);
await client.updateShortUrl(first, { forwardQuery: false });

// Rules.
const rule = (type, matchValue, matchKey = null) => ({
  longUrl: `https://example.com/${type}`,
  conditions: [{ type, matchKey, matchValue }],
});
const redirectRules = [
  rule("device", "ios"),
  rule("language", "de"),
  rule("query-param", "1", "a"),
  rule("ip-address", "10.0.0.0/8"),
  rule("after-date", "2099-01-01T00:00:00Z"),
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
assert.equal(await visit("/first?a=2", { "accept-language": "en,de;q=0.5" }), made.longUrl);
for (const invalid of [rule("geolocation-city-name", "Rome"), rule("device", "toaster")]) {
  await fails(client.setShortUrlRedirectRules(first, { redirectRules: [invalid] }), "invalid-data");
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
await fails(client.mercureInfo(), "mercure-not-configured");
await client.deleteShortUrl({ shortCode: "first" });
await assert.rejects(client.getShortUrl({ shortCode: "first" }), {
  type: "https://shlink.io/api/error/short-url-not-found",
});
const stranger = new ShlinkApiClient(new NodeHttpClient(), { baseUrl, apiKey: "wrong" });
await assert.rejects(stranger.listShortUrls(), {
  type: "https://shlink.io/api/error/invalid-api-key",
});
assert.deepEqual(
  methods.filter((name) => !called.has(name)),
  [],
);
console.log("passed");
