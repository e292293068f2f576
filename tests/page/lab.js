// A script's way to the home that tests/tests/long/page_browser.rs has made: it asks on stdout, and reads on stdin.
"use strict";

const assert = require("node:assert/strict");
const readline = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { launch } = require("./browser");

const PATIENCE_MS = 120_000;
const PORT = 7472;
const RADIATORS = ["salon", "bureau", "cave"];
const SECURE = `https://maison.local:${PORT}`;
const PHONE = { width: 390, height: 800 };

const answers = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();

async function ask(...words) {
  console.log(JSON.stringify(words));
  const { text, error } = JSON.parse((await answers.next()).value);
  if (error) throw new Error(error);
  return text;
}

const thermidor = (...args) => ask("thermidor", "salon", ...args);
const json = async (...args) => JSON.parse(await thermidor(...args, "-o", "json"));
const plainAt = async (radiator) => `http://${await ask("address", radiator)}:${PORT}`;
const targetOf = async (room) => (await json("status")).radiators.find(({ name }) => name === room).target_c;

// The path of a new link: an admin's, or this family member's.
async function link(person) {
  const made = await json("page", ...(person ? ["invite", person] : []));
  return new URL(made.https).pathname;
}

async function until(what, isSo) {
  for (const end = Date.now() + PATIENCE_MS; !(await isSo()); await sleep(250)) {
    assert.ok(Date.now() < end, `waited in vain for ${what}`);
  }
}

let browser;
const complaints = [];

// A device with cookies of its own. Whatever its console calls an error fails the step, except for a failed request.
async function device(options) {
  // The tests with curl check the certificate.
  const context = await browser.newContext({ ignoreHTTPSErrors: true, locale: "en-GB", viewport: PHONE, ...options });
  context.setDefaultTimeout(PATIENCE_MS);
  const page = await context.newPage();
  page.on("pageerror", (error) => complaints.push(error.stack));
  page.on("dialog", (dialog) => (dialog.type() === "confirm" || complaints.push(dialog.message())) && dialog.accept());
  page.on("console", (it) => it.type() === "error" && !it.text().startsWith("Failed to load") && complaints.push(it.text()));
  page.on("response", (it) => [404, 500].includes(it.status()) && complaints.push(`${it.status()} for ${it.url()}`));
  return page;
}

// The port opens a moment after the home's first link was made.
const open = (page, url) => until(url, () => page.goto(url).catch((error) => assert.match(error.message, /REFUSED|interrupted/)));

async function loggedIn(origin, person, options) {
  const page = await device(options);
  await open(page, origin + (await link(person)));
  await page.getByRole("button").first().click();
  await page.waitForURL(`${origin}/`);
  await isShown(page);
  return page;
}

// The script has put the screen in place of what a visitor sees.
const isShown = (page) => page.locator("body.script").waitFor();
const isLive = (page) => page.locator("body.live").waitFor();

// Returns a function that fails if the page was loaded anew since.
async function withoutReload(page) {
  await page.evaluate(() => (window.isTheSame = true));
  return async () => assert.ok(await page.evaluate(() => window.isTheSame), "the page was loaded anew");
}

// Runs the steps in their order, and ends the process. Each step's devices are closed after it.
async function run(steps) {
  let code = 0;
  try {
    const floating = await ask("address", "floating");
    browser = await launch(`--host-resolver-rules=MAP *.local ${floating}, MAP *.maison.lan ${floating}`);
    for (const [name, step] of Object.entries(steps)) {
      console.error(`${process.uptime().toFixed(0).padStart(4)} s  ${name}`);
      await step();
      assert.deepEqual(complaints, []);
      for (const context of browser.contexts()) await context.close();
    }
  } catch (error) {
    code = 1;
    console.error(error, complaints);
    for (const page of browser?.contexts().flatMap((context) => context.pages()) ?? []) {
      console.error(`${page.url()} shows:\n${await page.innerText("body", { timeout: 5000 }).catch(String)}`);
    }
  }
  await browser?.close();
  process.exit(code);
}

module.exports = {
  RADIATORS, SECURE, ask, device, isLive, isShown, json, link, loggedIn, open, plainAt, run, targetOf, thermidor, until,
  withoutReload,
};
