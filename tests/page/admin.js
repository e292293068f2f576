// Mail, notifications and backups without a shell. The home is that of tests/tests/long/page_admin.rs.
"use strict";

const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { once } = require("node:events");
const http = require("node:http");
const net = require("node:net");
const path = require("node:path");
const { faultsOf } = require("./browser");
const { isRefused, sendEachTwice } = require("./form_checks");
const lab = require("./lab");
const { SECURE, ask, isLive, loggedIn, thermidor, until } = lab;

const PICTURES = path.join(__dirname, "../../target/test-logs/page");
const MARIE = "marie@maison.example:lavande-et-thym-7";
const [LEA, PASSWORD] = ["lea@maison.example", "a first $password"];
const LOCAL_PORT = 8099;

const faults = [];

async function look(page, name) {
  faults.push(...(await faultsOf(page)));
  await page.emulateMedia({ colorScheme: "light" });
  for (const width of [1366, 390]) {
    await page.setViewportSize({ width, height: 800 });
    await page.screenshot({ path: path.join(PICTURES, `${name}-${width}.png`), fullPage: true });
  }
}

async function openTab(page, name) {
  await page.locator("nav").getByRole("link", { name }).click();
  await page.locator("h1", { hasText: name }).waitFor();
  await isLive(page);
  return page;
}

const adminAt = async (tab) => openTab(await loggedIn(SECURE), tab);

// Fills these fields in, presses a button, and returns what the page says.
async function press(page, name, fields = {}) {
  await page.keyboard.press("Escape");
  // Sooner, the same form would count as a double tap.
  await page.waitForTimeout(1000);
  for (const [label, value] of Object.entries(fields)) await page.getByLabel(label).fill(value);
  await page.getByRole("button", { name, exact: true }).click();
  const answer = page.locator("#said:has(p), #refusal");
  await answer.waitFor();
  return answer.innerText();
}

// The number of messages that a mail program sees, or NaN if it is not let in.
async function inbox(login, port = 993) {
  const url = `imaps://${await ask("address", "floating")}:${port}`;
  const args = ["-sk", "-m", "30", "--noproxy", "*", "-u", login, "-X", "STATUS INBOX (MESSAGES)", url];
  const said = await new Promise((done) => execFile("curl", args, (_, output) => done(output)));
  return Number(said.match(/MESSAGES (\d+)/)?.[1]);
}

const opens = (login, port) => until("the mailbox to open", async () => (await inbox(login, port)) >= 0);

// Stands in for ntfy on the client's machine, and notes each message.
async function topics() {
  const toHome = net.connect(new URL(SECURE).port, await ask("address", "floating"));
  await once(toHome, "connect");
  const [host, heard] = [toHome.localAddress, []];
  toHome.destroy();
  const server = http.createServer(async (request, answer) => {
    const [topic, text] = [request.url.split("?")[0], Buffer.concat(await request.toArray()).toString()];
    heard.push({ topic, text, login: request.headers.authorization });
    if (topic === "/hangs") return;
    answer.writeHead({ "/moved": 307, "/closed": 403, "/broken": 500 }[topic] ?? 200, { Location: "/elsewhere" }).end("a private answer");
  });
  await once(server.listen(0, host), "listening");
  const closed = net.createServer();
  await once(closed.listen(0, host), "listening");
  const closedOrigin = `http://${host}:${closed.address().port}`;
  closed.close();
  return { origin: `http://${host}:${server.address().port}`, closedOrigin, at: (topic) => heard.filter((it) => it.topic === topic) };
}

lab.run({
  async "an account is added by the name that was typed, and only once"() {
    const page = await adminAt("Mail");
    const add = (name, password) => press(page, "Add the account", { "Name before the @": name, "First password": password });
    await look(page, "mail");
    assert.match(await add("Lea ", PASSWORD), /the account lea was added/);
    assert.equal(await page.getByLabel("First password").inputValue(), "");
    await page.locator("#accounts-mail", { hasText: LEA }).waitFor();
    assert.match(await add("LEA", "another password"), /exists already/);
    await look(page, "account-refused");
    await opens(`${LEA}:${PASSWORD}`);
    assert.ok(!(await thermidor("events", "-n", "200")).includes(PASSWORD));
  },

  async "its owner reads the settings with the first link of her invitation"() {
    const [admin, page] = [await adminAt("System"), await lab.device()];
    await admin.getByLabel("Invite a family member").fill("Lea");
    await admin.getByRole("button", { name: "Make a link" }).click();
    const link = await admin.locator(".copy code").first().innerText();
    assert.match(link, /^http:/);
    await page.goto(link);
    await page.getByRole("button", { name: "Log in on this device" }).click();
    await openTab(page, "Mail");
    const [address, server, incoming] = await page.locator("#set-up-mail dd").evaluateAll((all) =>
      all.map((it) => (it.querySelector("code") ?? it).textContent),
    );
    assert.match(server, /maison\.example$/);
    await opens(`${address}:${PASSWORD}`, incoming.match(/\d+/)[0]);
    assert.equal(await page.locator("main input").count(), 0);
    assert.doesNotMatch(await page.innerText("main"), /marie/);
    await look(page, "mail-without-https");
  },

  async "a device keeps its own name, here and on the command line"() {
    const page = await openTab(await loggedIn(SECURE, "Lea"), "Mail");
    const form = page.locator("#app-passwords-mail");
    await form.locator("[type=password]").fill(PASSWORD);
    await form.getByLabel("Name of the device").fill("Lea’s iPhone");
    await form.getByRole("button").click();
    await opens(`${LEA}:${await page.innerText(".large code")}`);
    await thermidor("mail", "app-password", "add", "Marie", "Marie’s iPhone");
    assert.match(await thermidor("mail", "app-password", "ls"), /Lea’s iPhone.*Marie’s iPhone/s);
    await thermidor("mail", "alias", "add", "Family", "Marie", "Lea");
    assert.match(await thermidor("mail", "alias", "ls"), /family +lea marie/);
  },

  async "the mailbox of a removed account stays closed"() {
    const page = await adminAt("Mail");
    const add = () => press(page, "Add the account", { "Name before the @": "luc", "First password": PASSWORD });
    assert.match(await add(), /the account luc was added/);
    await opens(`luc@maison.example:${PASSWORD}`);
    await thermidor("mail", "account", "rm", "luc");
    assert.match(await add(), /still has its mailbox/);
    assert.doesNotMatch(await thermidor("mail", "account", "ls"), /luc@/);
  },

  async "mail that was deleted since yesterday comes back"() {
    const page = await adminAt("Mail");
    await until("one message", async () => (await inbox(MARIE)) === 1);
    await page.locator("#deleted-mail [name=path]").selectOption("marie@maison.example");
    assert.match(await press(page, "Bring it back"), /1 message is back|still working on it/);
    await look(page, "mail-restored");
    await until("both messages", async () => (await inbox(MARIE)) === 2);
  },

  async "ntfy is set up only with an address that may be called and takes a message"() {
    const page = await adminAt("System");
    const { origin, closedOrigin, at } = await topics();
    const save = (url, token = "") => press(page, "Test and save", { "Address of the topic": url, "Access token": token });
    const test = () => press(page, "Send a test notification");
    const loginsOfTests = (topic) => at(topic).filter(({ text }) => /this is a test/i.test(text)).map(({ login }) => login);
    await look(page, "notifications");
    for (const host of ["127.0.0.1", "localhost"]) assert.match(await save(`http://${host}:${LOCAL_PORT}/a`), /loopback/);
    assert.match(await save(`http://${await ask("address", "salon")}:${LOCAL_PORT}/a`), /the home itself/);
    for (const [url, advice, field] of [
      [`${origin}/moved`, /address that it leads to/, "url"],
      [`${origin}/closed`, /Enter an access token/, "token"],
      [`${origin}/broken`, /server's log/, "url"],
      [`${origin}/hangs`, /not answered in time/, "url"],
      [`${origin.replace("http://", "")}/plain`, /begin the address with http:/, "url"],
      [`${closedOrigin}/topic`, /host name and the port/, "url"],
    ]) {
      const refusal = await save(url);
      assert.match(refusal, advice);
      assert.doesNotMatch(refusal, /private/);
      assert.equal(await page.getAttribute("[aria-invalid]", "name"), field);
    }
    assert.deepEqual([at("/moved").length, at("/elsewhere").length], [1, 0]);
    assert.doesNotMatch((await thermidor("home-yaml")) + (await thermidor("secret", "ls")), /ntfy/);

    assert.match(await save(`${origin}/sesame`, "tk_sesame"), /ntfy is set up/);
    await page.locator("#notifications .top p", { hasText: /^On$/ }).waitFor();
    await look(page, "notifications-saved");
    assert.match(await test(), /has accepted/);
    assert.deepEqual(loginsOfTests("/sesame"), Array(2).fill(`Basic ${btoa(":tk_sesame")}`));
    const shown = [await page.content(), await thermidor("home-yaml"), await thermidor("events", "-n", "200")];
    assert.doesNotMatch(shown.join(), /sesame|private answer/);

    assert.match(await save(`${origin}/second`), /ntfy is set up/);
    await test();
    assert.deepEqual(loginsOfTests("/second"), [undefined, undefined]);

    // This stands for a name that leads elsewhere after it was saved.
    await ask("set-secret", "page/ntfy", `http://localhost:${LOCAL_PORT}/a`);
    assert.match(await test(), /loopback/);
    await save(`${origin}/second`);
  },

  async "an app gets a place that the home has already"() {
    const page = await adminAt("Backups");
    await look(page, "backups");
    await page.locator("#new-backup [name=service]").selectOption("notes");
    assert.match(await press(page, "Back it up there"), /Applied|still working on it/);
    await page.locator("#backup-notes", { hasText: "disk" }).waitFor();
    assert.match(await press(page, "Back it up there"), /notes is backed up to disk already/);
  },

  async "the forms of this home act once, and are refused beside their fields"() {
    const page = await adminAt("Backups");
    const [restore, place] = [page.locator("#restore form"), page.locator("#new-backup form")];
    await isRefused(restore, { path: "  " }, "path", /Fill this in/);
    await isRefused(restore, { path: "marie", as_of: "soon" }, "as_of", /soon/);
    await isRefused(restore, { as_of: "", deleted_since: "ages" }, "deleted_since", /ages/);
    await place.locator("[name=service]").selectOption("notes");
    await isRefused(place, {}, "place", /already/);

    await sendEachTwice(page);
    await page.locator("#backup-mail").getByRole("button").click();
    await page.locator("#said p").first().waitFor();
    assert.doesNotMatch(await page.innerText("#said"), /Ctrl-C|did not work/);
    await openTab(page, "Mail");
    assert.doesNotMatch(await press(page, "Bring it back"), /did not work/);
    await openTab(page, "System");
    const { origin, at } = await topics();
    assert.match(await press(page, "Test and save", { "Address of the topic": `${origin}/once` }), /ntfy is set up/);
    assert.equal(at("/once").filter(({ text }) => /this is a test/i.test(text)).length, 1);
  },

  async "no screen has a fault"() {
    assert.equal(faults.length, 0, faults.join("\n"));
  },
});
