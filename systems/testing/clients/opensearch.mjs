// Checks a search engine against OpenSearch 1.1 (draft 6) and its suggestions extension. Like a
// browser, it follows the page's link to the description, and finds the suggestions' URL there.
import assert from "node:assert/strict";
import { open } from "./browser.mjs";

const { browser, page } = await open(process.argv[2]);
const description = await page.evaluate(async () => {
  const link = document.head.querySelector(
    'link[rel~="search"][type="application/opensearchdescription+xml"]',
  );
  const response = await fetch(link.href);
  const xml = new DOMParser().parseFromString(await response.text(), "application/xml");
  const describeElement = ({ localName, namespaceURI, textContent, attributes }) => ({
    name: localName,
    namespace: namespaceURI,
    text: textContent,
    attributes: Object.fromEntries([...attributes].map(({ name, value }) => [name, value])),
  });
  return {
    title: link.title,
    type: response.headers.get("content-type"),
    root: describeElement(xml.documentElement),
    children: [...xml.documentElement.children].map(describeElement),
  };
});
const { root, children } = description;
const childrenNamed = (name) => children.filter((child) => child.name === name);
assert.match(description.type, /^application\/opensearchdescription\+xml/);
assert.equal(root.name, "OpenSearchDescription");
for (const { namespace } of [root, ...children])
  assert.equal(namespace, "http://a9.com/-/spec/opensearch/1.1/");

// Each required text element appears exactly once, has a limited length, and contains no markup.
for (const [name, length] of [
  ["ShortName", 16],
  ["Description", 1024],
]) {
  assert.equal(childrenNamed(name).length, 1, name);
  const { text } = childrenNamed(name)[0];
  assert.ok(text.length > 0 && text.length <= length && !/[<>]/.test(text), `${name}: ${text}`);
}
assert.equal(childrenNamed("ShortName")[0].text, description.title);

// The URL templates are absolute, and only use parameters that the specification defines.
const definedParameters = [
  "searchTerms",
  "count",
  "startIndex",
  "startPage",
  "language",
  "inputEncoding",
  "outputEncoding",
];
const templates = {};
for (const { attributes } of childrenNamed("Url")) {
  const { type, rel = "results", template } = attributes;
  assert.ok(["results", "suggestions", "self", "collection"].includes(rel), rel);
  for (const [, name] of template.matchAll(/\{([^}]*)\}/g)) {
    assert.ok(definedParameters.includes(name.replace(/\?$/, "")), name);
  }
  templates[type] = template;
}

const searchUrl = (type, terms) =>
  new URL(templates[type].replace("{searchTerms}", encodeURIComponent(terms)));
assert.equal((await fetch(searchUrl("text/html", "tea & cake"))).status, 200);

// A response contains the query and its completions. It may also contain a list of descriptions and
// a list of URLs, with one entry for each completion.
for (const typed of ["", "s", "sytsem", "tea & cake", 'é "quoted"', "quokka"]) {
  const response = await fetch(searchUrl("application/x-suggestions+json", typed));
  assert.match(response.headers.get("content-type"), /^application\/x-suggestions\+json/);
  const [query, completions, ...optionalLists] = await response.json();
  assert.equal(query, typed);
  assert.ok(completions.every((completion) => typeof completion === "string"));
  for (const list of optionalLists) assert.equal(list.length, completions.length);
}
await browser.close();
console.log("passed");
