// The checks that every form must pass.
"use strict";

const assert = require("node:assert/strict");
const { ask } = require("./lab");

// What only a terminal has, and what only a program should read.
const NOT_FOR_A_PAGE = /\s--[a-z]|Ctrl-C|\b(NAME|TIME|ACCOUNT|PATH|RADIATOR)\b|quorum|invalid type/;

let address;
const floating = () => (address ??= ask("address", "floating"));

async function fill(form, fields) {
  for (const [name, value] of Object.entries(fields)) await form.locator(`[name="${name}"]`).fill(value);
}

// From now on each of this device's changes arrives twice at once, and both answers must be the same.
// The browser then sends it a third time, and shows that answer.
async function sendEachTwice(page) {
  await page.route("**/*", async (route) => {
    if (!route.request().headers()["idempotency-key"]) return route.continue();
    const headers = await route.request().allHeaders();
    const url = new URL(route.request().url());
    // Only the browser knows the home's names.
    const sent = { ...headers, host: url.host, origin: url.origin };
    if (url.hostname.endsWith(".local")) url.hostname = await floating();
    const send = () => route.fetch({ url: url.href, headers: sent, maxRedirects: 0, timeout: 60_000 });
    const answers = await Promise.all([send(), send()]);
    const [first, second] = await Promise.all(answers.map(async (it) => [it.status(), it.headers()["x-login"], await it.text()]));
    assert.deepEqual(second, first, url.pathname);
    await route.continue();
  });
}

// Fills a form in and sends it. The refusal must follow that field, and what was typed must stay.
async function isRefused(form, fields, field, words) {
  await fill(form, fields);
  // The browser's own checks would come first, and an old page may have other limits.
  await form.evaluate((it) => (it.noValidate = true) && it.requestSubmit(it.querySelector("button")));
  const refusal = form.locator("#refusal");
  await refusal.waitFor();
  const said = await refusal.innerText();
  assert.match(said, words);
  assert.doesNotMatch(said, NOT_FOR_A_PAGE);
  assert.equal(await refusal.evaluate((it) => it.previousElementSibling.querySelector("[aria-invalid]")?.name), field);
  for (const [name, value] of Object.entries(fields)) assert.equal(await form.locator(`[name="${name}"]`).inputValue(), value);
}

module.exports = { fill, isRefused, sendEachTwice };
