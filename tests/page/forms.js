// Each kind of mishap with each form: it is sent twice or reloaded, it is out of date, or its input is refused.
// The forms for backups and ntfy need another home, and are in admin.js.
"use strict";

const assert = require("node:assert/strict");
const { faultsOf } = require("./browser");
const { fill, isRefused, sendEachTwice } = require("./form_checks");
const lab = require("./lab");
const { SECURE, device, isLive, isShown, json, loggedIn, plainAt, targetOf, thermidor, until } = lab;

const PASSWORD = "a password of marie";

const button = (within, name) => within.getByRole("button", { name, exact: true });
const shows = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const dayIn = (days) => new Date(Date.now() + days * 86_400_000).toISOString().slice(0, 10);
const roomOf = async (room) => (await json("status")).radiators.find(({ name }) => name === room);

async function go(page, path) {
  await page.goto(new URL(path, page.url()).href);
  await isShown(page);
  if (await page.locator("#live[data-lost]").count()) await isLive(page);
}

// The event is recorded after the answer.
async function happenedOnce(words) {
  const count = async () => (await thermidor("events", "-n", "500")).split(words).length - 1;
  await until(words, count);
  assert.equal(await count(), 1, words);
}

async function showsAlsoAfterReload(page, selector, words) {
  await shows(page, selector, words);
  const before = await page.innerText("main");
  await page.reload();
  await shows(page, selector, words);
  assert.equal(await page.innerText("main"), before);
}

lab.run({
  async "twice: a login, and one whose answer is lost"() {
    const origin = await plainAt("floating");
    const [page, path] = [await device(), await lab.link("twice")];
    await lab.open(page, origin + path);
    await sendEachTwice(page);
    await button(page, "Log in on this device").dblclick();
    await isLive(page);
    await page.goto(origin + path, { waitUntil: "commit" });
    await isLive(page);
    await happenedOnce("twice has logged in");

    const unlucky = await device();
    await unlucky.goto(origin + (await lab.link("unlucky")));
    await unlucky.route("**/link/*", (route) => route.fetch().then(() => route.abort()), { times: 1 });
    await button(unlucky, "Log in on this device").click();
    await shows(unlucky, "#toast", "did not answer");
    await unlucky.reload({ waitUntil: "commit" });
    await isLive(unlucky);
  },

  async "twice: the family's forms for heat, the language and logging out"() {
    const page = await loggedIn(await plainAt("floating"), "anna");
    await sendEachTwice(page);
    await isLive(page);
    await button(page, "Salon: warmer").click();
    await happenedOnce("anna ran `thermidor target salon 20.5");
    await button(page, "Away").dblclick();
    await happenedOnce("anna ran `thermidor mode away");
    await page.getByText("Holiday until a date").click();
    await fill(page.locator("#holiday form"), { until: dayIn(9) });
    await button(page, "Go on holiday").dblclick();
    await happenedOnce("anna ran `thermidor mode holiday");
    await button(page, "At home").click();
    await happenedOnce("anna ran `thermidor mode home");

    await go(page, "/rooms/salon");
    await fill(page.locator("#change form.fields"), { celsius: "22" });
    await button(page, "Set").dblclick();
    await happenedOnce("anna ran `thermidor target salon 22");
    await button(page, "Back to schedule").click();
    await happenedOnce("anna ran `thermidor target salon auto");
    await go(page, "/rooms/salon/schedule");
    await fill(page, { "celsius.0": "17" });
    await button(page, "Save").dblclick();
    await shows(page, "#schedule", "17° 22:00");
    await happenedOnce("anna ran `thermidor edit");

    await go(page, "/me");
    await button(page, "Deutsch").click();
    const asked = page.waitForEvent("dialog");
    await button(page, "Abmelden").click();
    assert.match((await asked).message(), /neuen Link/);
    await shows(page, "h2", "brauchst du einen Link");
  },

  async "refused: passwords, in French"() {
    const page = await loggedIn(SECURE, "marie", { locale: "fr-FR" });
    await go(page, "/mail");
    const [change, app] = [page.locator("#password-mail form"), page.locator("#app-passwords-mail form")];
    await isRefused(change, { password: PASSWORD, new: "court", again: "court" }, "new", /au moins 10/);
    await isRefused(change, { new: "motdepasse123", again: "motdepasse123" }, "new", /facile à deviner/);
    await isRefused(change, { new: "sauge et romarin", again: "sauge et thym" }, "again", /différents/);
    await isRefused(app, { password: PASSWORD, label: "  " }, "label", /Remplissez/);
    await isRefused(app, { password: "pas le bon", label: "tablette" }, "password", /incorrect/);
    assert.deepEqual(await faultsOf(page), []);
  },

  async "twice: an app password and a new password"() {
    const page = await loggedIn(SECURE, "marie");
    await sendEachTwice(page);
    await go(page, "/mail");
    const [change, app] = [page.locator("#password-mail form"), page.locator("#app-passwords-mail form")];
    await fill(app, { password: PASSWORD, label: "phone" });
    await app.getByRole("button").dblclick();
    await showsAlsoAfterReload(page, "h2", "Your app password");

    await go(page, "/mail");
    await isRefused(app, { password: PASSWORD, label: "phone" }, "label", /already/);
    await fill(change, { password: PASSWORD, new: "sage and thyme ", again: "sage and thyme " });
    await change.getByRole("button").dblclick();
    await showsAlsoAfterReload(page, "h2", "Your password is changed");
  },

  async "twice: the admin's forms"() {
    const page = await loggedIn(SECURE);
    await sendEachTwice(page);
    await go(page, "/mail");
    await fill(page.locator("#new-account-mail"), { account: "lea", password: "ends with a space " });
    await button(page, "Add the account").dblclick();
    await shows(page, "#said", /was added|still working/);
    await happenedOnce("account add lea`");

    await go(page, "/apps/talker");
    await button(page, "Restart").dblclick();
    await happenedOnce("`thermidor restart talker`");

    await go(page, "/system");
    await shows(page, "#people li", "this device");
    await fill(page, { person: "guest" });
    await button(page, "Make a link").dblclick();
    await showsAlsoAfterReload(page, "h2", "A link for guest");
    await happenedOnce("has invited guest");
    await go(page, "/system");
    await page.locator("#people li", { hasText: "guest" }).getByRole("button").click();
    await shows(page, "#said", "A link for guest no longer works");

    await go(page, "/edit");
    await fill(page, { text: `${await page.inputValue("#text")}page: { titles: { cave: Cellar } }\n` });
    await button(page, "Show the plan").dblclick();
    await showsAlsoAfterReload(page, "h2", "The plan");
    await button(page, "Apply").dblclick();
    await showsAlsoAfterReload(page, "h2", /Saved|Saving/);

    await go(page, "/add/notes");
    await button(page, "Show the plan").click();
    await button(page, "Add it").dblclick();
    await showsAlsoAfterReload(page, "h2", /is added|still adding/);
    await until("the app", async () => (await json("status")).services.some(({ name }) => name === "notes"));
    await go(page, "/apps/notes/remove");
    await button(page, "Remove it").dblclick();
    await showsAlsoAfterReload(page, "h2", /is removed|still removing/);
  },

  async "the password of a new account keeps its last space"() {
    const page = await loggedIn(SECURE, "lea");
    await go(page, "/mail");
    const form = page.locator("#app-passwords-mail form");
    await fill(form, { password: "ends with a space ", label: "phone" });
    await form.getByRole("button").click();
    await shows(page, "h2", "Your app password");
  },

  async "out of date: a schedule and home.yaml"() {
    const [first, second, admin] = [await loggedIn(SECURE, "anna"), await loggedIn(SECURE, "jean", { locale: "fr-FR" }), await loggedIn(SECURE)];
    await go(admin, "/edit");
    for (const page of [first, second]) await go(page, "/rooms/bureau/schedule");
    await fill(first, { "celsius.0": "16" });
    await button(first, "Save").click();
    await shows(first, "#schedule", "16° 22:00");

    const noon = (row) => ({ [`from.${row}`]: "12:00", [`until.${row}`]: "14:00", [`celsius.${row}`]: "22" });
    await fill(second, noon(0));
    await button(second, "Enregistrer").click();
    await second.getByRole("link", { name: "Repartir du nouveau programme" }).click();
    await fill(second, noon(1));
    await button(second, "Enregistrer").click();
    await shows(second, "#schedule", /22° 12:00.*16° 22:00/);

    const text = await admin.inputValue("#text");
    await isRefused(admin.locator("main form"), { text: `${text}# mine\n` }, "text", /changed from elsewhere/);
  },

  async "what was chosen before stays"() {
    const page = await loggedIn(await plainAt("floating"), "anna");
    await thermidor("target", "salon", "21", "--until", "20h");
    const chosenMs = (await roomOf("salon")).target_until_ms;
    await shows(page, "#room-salon.held output", "21°");
    await button(page, "Salon: warmer").click();
    await until("the tap", async () => (await targetOf("salon")) === 21.5);
    assert.ok(Math.abs((await roomOf("salon")).target_until_ms - chosenMs) < 60_000);

    await thermidor("mode", "holiday", "--until", dayIn(14));
    await shows(page, "#mode", /Holiday until/);
    assert.ok((await page.locator("#mode").boundingBox()).y < 300, "the end is on a phone's first screen");
    await Promise.all([page.waitForResponse("**/do"), button(page, "Holiday").click()]);
    assert.match(await thermidor("mode"), /^holiday until/);
    await thermidor("mode", "home");
  },

  async "refused: the family's forms for heat, in German"() {
    const page = await loggedIn(await plainAt("floating"), "anna", { locale: "de-DE" });
    await isLive(page);
    await page.getByText("Urlaub bis zu einem Datum").click();
    await isRefused(page.locator("#holiday form"), { until: dayIn(-2) }, "until", /Tag nach heute/);

    await go(page, "/rooms/salon");
    const change = page.locator("#change form.fields");
    await isRefused(change, { celsius: "30" }, "celsius", /von 15° bis 24°/);
    for (const [off, on, words] of [
      [["mode", "holiday"], ["mode", "home"], "Wähle zuerst"],
      [["heat", "off", "salon"], ["heat", "on", "salon"], "ausgeschaltet"],
    ]) {
      await thermidor(...off);
      await shows(page, "#change", words);
      await change.waitFor({ state: "hidden" });
      await thermidor(...on);
      await change.waitFor();
    }

    await go(page, "/rooms/cave/schedule");
    const week = page.locator("main form");
    await isRefused(week, { "from.0": "21:00" }, "celsius.0", /einen Sollwert/);
    await isRefused(week, { "celsius.0": "5" }, "celsius.0", /von 15° bis 24°/);
    await week.locator('[name="day.0.6"]').uncheck();
    await fill(week, { "celsius.0": "18" });
    await button(page, "Speichern").click();
    await shows(page, "#schedule", "18°");
    await go(page, "/rooms/cave/schedule");
    await isRefused(week, { "celsius.1": "16" }, "from.1", /mit Zeitraum 1/);
    assert.deepEqual(await faultsOf(page), []);
  },

  async "refused: the admin's forms"() {
    const page = await loggedIn(SECURE);
    await go(page, "/mail");
    const account = page.locator("#new-account-mail form");
    await isRefused(account, { account: "  ", password: "sage and thyme" }, "account", /Fill this in/);
    await isRefused(account, { account: "marie" }, "account", /exists already/);
    await isRefused(account, { account: "luc", password: "password123" }, "password", /easy to guess/);

    await go(page, "/system");
    await isRefused(page.locator("#invite"), { person: "12" }, "person", /no number/);
    await isRefused(page.locator("#notifications form").first(), { url: "topic" }, "url", /that of a topic/);

    await go(page, "/add/notes");
    await isRefused(page.locator("main form"), { name: "talker" }, "name", /has talker already/);
    await isRefused(page.locator("main form"), { name: "other", web: "no host" }, "web", /not a host name/);

    await go(page, "/edit");
    const text = await page.inputValue("#text");
    assert.equal((await page.innerText("#numbers")).split("\n").length, text.split("\n").length);
    const misspelt = text.replace("recipe: mail", "recipe: mail\n    backup: { to: [ dsik ] }");
    await isRefused(page.locator("main form"), { text: misspelt }, "text", /dsik/);
    assert.deepEqual(await faultsOf(page), []);
  },

  async "a change without an answer says so until the screen is live again"() {
    const page = await loggedIn(await plainAt("floating"), "anna");
    await isLive(page);
    await page.route("**/do", (route) => route.abort(), { times: 1 });
    await button(page, "Away").click();
    await shows(page, "#toast", "did not answer");
    await page.locator("#toast").waitFor({ state: "hidden" });
  },
});
