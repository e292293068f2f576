// Tasks that begin and end on the page: an app's life, a schedule, a holiday, and a radiator that is unplugged.
// Pictures of their screens go to the folder PICTURES.
"use strict";

const assert = require("node:assert/strict");
const dgram = require("node:dgram");
const { once } = require("node:events");
const { faultsOf } = require("./browser");
const lab = require("./lab");
const { SECURE, ask, isLive, json, loggedIn, plainAt, thermidor, until } = lab;

const button = (within, name) => within.getByRole("button", { name, exact: true });
const link = (within, name) => within.getByRole("link", { name, exact: true });
const shows = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const yamlHas = (text) => until(`${text} in home.yaml`, async () => (await thermidor("home-yaml")).includes(text));

async function inspect(page, name) {
  await page.waitForLoadState();
  assert.deepEqual(await faultsOf(page), []);
  await page.emulateMedia({ colorScheme: "light" });
  for (const width of [1366, 390]) {
    await page.setViewportSize({ width, height: 800 });
    await page.screenshot({ path: `${process.env.PICTURES}/${name}.${width}.png`, fullPage: true });
  }
}

// Chromium leaves multicast DNS to the system, and the lab's client has no resolver for it.
async function addressOf(name) {
  const socket = dgram.createSocket("udp4");
  await once(socket.bind(), "listening");
  socket.setMulticastInterface(await ask("address", "client"));
  const labels = name.split(".").flatMap((label) => [label.length, ...Buffer.from(label)]);
  const question = Buffer.from([0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, ...labels, 0, 0, 1, 0, 1]);
  let address;
  socket.on("message", (answer) => (address = answer.subarray(-4).join(".")));
  await until(`an address for ${name}`, () => address ?? socket.send(question, 5353, "224.0.0.251"));
  socket.close();
  return address;
}

lab.run({
  async "an app is added, opened as notes.local, and removed"() {
    const page = await loggedIn(SECURE);
    await link(page, "Add an app").click();
    await page.getByRole("link", { name: "An app from a store" }).click();
    await page.getByRole("link", { name: "Notes" }).click();
    await page.getByLabel("Host name").fill("maison.local");
    await button(page, "Show the plan").click();
    await shows(page, "label + #refusal", "is a name of this page");
    await page.getByLabel("Host name").fill("");
    await page.getByLabel("Name in this home").fill("maison");
    await button(page, "Show the plan").click();
    await shows(page, "#plan", "maison-app.local");
    await page.getByLabel("Name in this home").fill("");
    await button(page, "Show the plan").click();
    await shows(page, "#plan", "notes.local");
    await button(page, "Add it").click();
    await link(page.locator("main"), "Apps").click();
    await page.locator("#app-notes a").click();
    await shows(page, "h1", "Running");
    await shows(page, "#about dd", "8081");
    await shows(page, "#log div", /listening$/);
    assert.doesNotMatch(await page.innerText("#log"), /\[2K|\[\?25h/);
    assert.deepEqual(await page.locator("main a[href*='//']").evaluateAll((all) => all.map((it) => it.host)), ["notes.local"]);
    await inspect(page, "app");

    const [floating, other] = [await ask("address", "floating"), await page.context().newPage()];
    await until("the floating address", async () => (await addressOf("notes.local")) === floating);
    await until("the site", () => other.goto("https://notes.local/").then(async (it) => (await it.text()).startsWith("GET /"), () => false));
    await other.close();
    await link(page, "Open it").click();
    await shows(page, "body", "GET / HTTP");
    assert.doesNotMatch(await page.innerText("body"), /^cookie:/im);

    // Its port is on every address of the page.
    for (const host of [floating, await ask("address", "salon"), "maison.local"]) {
      const phone = await loggedIn(`http://${host}:7472`, "marie");
      await phone.goto(`http://${host}:8081/`);
      await shows(phone, "body", "GET / HTTP");
      assert.doesNotMatch(await phone.innerText("body"), /^(cookie|authorization):/im);
      assert.equal(await phone.evaluate(() => localStorage.length), 0);
      await phone.close();
    }

    await page.goto(`${SECURE}/apps/notes`);
    await link(page, "Remove").click();
    await shows(page, "#plan", "its volume is kept");
    await inspect(page, "removal");
    assert.match(await thermidor("home-yaml"), /notes:/);
    await button(page, "Remove it").click();
    await shows(page, "h2", /is removed|still removing/);
    await inspect(page, "removed");
    await link(page.locator("main"), "Apps").click();
    await page.locator("#app-talker").waitFor();
    await page.locator("#app-notes").waitFor({ state: "detached" });
    await shows(page, "#kept", "notes");
    assert.match(await thermidor("volume", "ls"), /notes/);
  },

  async "the family changes a room's week, in French"() {
    const page = await loggedIn(await plainAt("floating"), "jean", { locale: "fr-FR" });
    const period = (name) => page.getByRole("group", { name });
    await link(page, "Bureau").click();
    await link(page, "Modifier le programme").click();
    await page.getByLabel("Consigne habituelle").fill("21");
    await period("Nouvelle plage").getByLabel("Consigne").fill("16.5");
    await button(page, "Enregistrer").click();
    await shows(page, "#schedule", "16,5° 22:00");

    await link(page, "Modifier le programme").click();
    await period("Nouvelle plage").getByLabel("Fin").fill("09:00");
    await period("Nouvelle plage").getByLabel("Consigne").fill("17");
    await button(page, "Enregistrer").click();
    await shows(page, "[role=alert]", "Cette plage chevauche la plage 1");
    await inspect(page, "schedule");
    await period("Plage 1").getByLabel("Consigne").fill("");
    for (const day of ["sam.", "dim."]) await period("Nouvelle plage").getByLabel(day).uncheck();
    await button(page, "Enregistrer").click();
    await shows(page, "#schedule", "21° 09:00");
    await yamlHas('comfort: { schedule: { "mon-fri 22:00-09:00": 17 }, target: 21 }');
  },

  async "the family goes on holiday until a date, in German"() {
    const page = await loggedIn(await plainAt("floating"), "marie", { locale: "de-DE" });
    const day = new Date(Date.now() + 14 * 86_400_000).toISOString().slice(0, 10);
    await isLive(page);
    await page.getByText("Urlaub bis zu einem Datum").click();
    await page.getByLabel("Tag der Rückkehr").fill(day);
    await button(page, "Urlaub beginnen").click();
    await shows(page, "[aria-pressed=true]", "Urlaub");
    await shows(page, ".until", `bis ${Number(day.slice(8))}.`);
    await until("the holiday", async () => (await thermidor("mode")).startsWith(`holiday until ${day}`));
    await inspect(page, "holiday");
    await button(page, "Zu Hause").click();
    await shows(page, "[aria-pressed=true]", "Zu Hause");
  },

  async "a radiator is unplugged and comes back"() {
    // The page's own certificate would change with the radiator that serves it.
    const name = (await json("status")).address.holder === "cave" ? "bureau" : "cave";
    const page = await loggedIn(SECURE);
    const card = page.locator("#power");
    await page.locator(`#room-${name} h2 a`).click();
    await isLive(page);
    await shows(page, "#power", "There is no failover");
    await shows(page, "#power", "unplug its heater too");
    await inspect(page, "plugged");
    await button(card, "Prepare it for being unplugged").click();
    await shows(page, "#power", "It can be unplugged");
    await ask("power-off", name);
    await page.locator(`body.live #room-${name}.silent`).waitFor();
    await page.keyboard.press("Escape");
    await inspect(page, "unplugged");

    await ask("power-on", name);
    await shows(page, "#problems", "is plugged in, but not in use");
    await button(card, "Switch it on").click();
    await button(card, "Switch it off").waitFor();
    await until("three votes", async () => (await json("status")).radiators.every(({ votes }) => votes));
  },
});
