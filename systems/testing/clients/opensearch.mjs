// Checks a search engine against OpenSearch 1.1 (draft 6) and its suggestions extension, as a browser
// finds it: from the page to the description, and from there to the suggestions.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";

const { browser, page } = await open(process.argv[2]);
const description = await page.evaluate(async () => {
  const link = document.head.querySelector(
    'link[rel~="search"][type="application/opensearchdescription+xml"]',
  );
  const response = await fetch(link.href);
  const xml = new DOMParser().parseFromString(await response.text(), "application/xml");
  const element = ({ localName, namespaceURI, textContent, attributes }) => ({
    name: localName,
    namespace: namespaceURI,
    text: textContent,
    attributes: Object.fromEntries([...attributes].map(({ name, value }) => [name, value])),
  });
  return {
    title: link.title,
    type: response.headers.get("content-type"),
    root: element(xml.documentElement),
    children: [...xml.documentElement.children].map(element),
  };
});
const { root, children } = description;
const all = (name) => children.filter((child) => child.name === name);
assert.match(description.type, /^application\/opensearchdescription\+xml/);
assert.equal(root.name, "OpenSearchDescription");
for (const { namespace } of [root, ...children])
  assert.equal(namespace, "http://a9.com/-/spec/opensearch/1.1/");

// Text: exactly one of the required elements, with a limited length and without markup.
for (const [name, length] of [
  ["ShortName", 16],
  ["Description", 1024],
]) {
  assert.equal(all(name).length, 1, name);
  const { text } = all(name)[0];
  assert.ok(text.length > 0 && text.length <= length && !/[<>]/.test(text), `${name}: ${text}`);
}
assert.equal(all("ShortName")[0].text, description.title);

// URLs: absolute templates whose parameters the specification defines.
const known = [
  "searchTerms",
  "count",
  "startIndex",
  "startPage",
  "language",
  "inputEncoding",
  "outputEncoding",
];
const urls = Object.fromEntries(
  all("Url").map(({ attributes: { type, rel = "results", template } }) => {
    assert.ok(["results", "suggestions", "self", "collection"].includes(rel), rel);
    for (const [, name] of template.matchAll(/\{([^}]*)\}/g))
      assert.ok(known.includes(name.replace(/\?$/, "")), name);
    return [type, (terms) => new URL(template.replace("{searchTerms}", encodeURIComponent(terms)))];
  }),
);
assert.equal((await fetch(urls["text/html"]("tea & cake"))).status, 200);

// Suggestions: the query and the completions, and perhaps one description and URL for each.
for (const typed of ["", "s", "sytsem", "tea & cake", 'é "quoted"', "quokka"]) {
  const response = await fetch(urls["application/x-suggestions+json"](typed));
  assert.match(response.headers.get("content-type"), /^application\/x-suggestions\+json/);
  const [query, completions, ...others] = await response.json();
  assert.equal(query, typed);
  assert.ok(completions.every((completion) => typeof completion === "string"));
  for (const list of others) assert.equal(list.length, completions.length);
}
await browser.close();
console.log("passed");
