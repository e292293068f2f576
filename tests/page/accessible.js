// axe-core on every screen of a real home.
"use strict";

const assert = require("node:assert/strict");
const { faultsOf } = require("./browser");
const lab = require("./lab");
const { SECURE, device, isLive, isShown, loggedIn } = lab;

const faults = [];
const check = async (page) => faults.push(...(await faultsOf(page)));

async function visit(page, ...paths) {
  for (const path of paths) {
    const isAnswer = (it) => it.url() === SECURE + path && it.status() === 200;
    await Promise.all([page.waitForResponse(isAnswer), page.goto(SECURE + path)]);
    await isShown(page);
    if (await page.locator("#live[data-lost]").count()) await isLive(page);
    await check(page);
  }
}

async function press(page, name, awaited) {
  await page.getByRole("button", { name }).click();
  await page.locator(awaited).first().waitFor();
  await check(page);
}

lab.run({
  async "a visitor's screens"() {
    const [page, link] = [await device(), await lab.link("marie")];
    await lab.open(page, SECURE);
    await visit(page, "/", link, "/trust");
    await page.goto(`${SECURE}/link/used`);
    await check(page);
  },

  async "the family's, in the language with the longest words"() {
    await visit(await loggedIn(SECURE, "marie", { locale: "de-DE" }), "/", "/rooms/salon", "/mail", "/me");
  },

  async "the admin's"() {
    const page = await loggedIn(SECURE);
    await visit(page, "/", "/rooms/salon?span=year", "/apps", "/apps/talker", "/mail", "/backups", "/edit");
    await press(page, "Show the plan", "#plan");
    await visit(page, "/add", "/add/films");
    assert.equal(await page.getByLabel("Media folder").count(), 1);
    await press(page, "Show the plan", "#plan");
    await visit(page, "/system");
    await press(page, "Check the home", "#said pre");
    await page.keyboard.press("Escape");
    await page.getByLabel("Invite a family member").fill("jean");
    await press(page, "Make a link", ".qr");
  },

  async "none has a fault"() {
    assert.equal(faults.length, 0, faults.join("\n"));
  },
});
