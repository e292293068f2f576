// Webmail, through the home's web server. The accounts and limits are in tests/tests/long/page_browser.rs.
"use strict";

const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { randomBytes } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { ask, device, run, thermidor, until } = require("./lab");

const HOST = "mail.maison.lan";
const WEBMAIL = `https://${HOST}/webmail/`;
// Of the 4 MiB of `message_max`, base64 leaves a little more than this.
const SCAN = { name: "scan é.bin", mimeType: "application/octet-stream", buffer: randomBytes(3_000_000) };

const inContainer = (...command) => thermidor("exec", "mail", "--", ...command);
const shows = (page, text) => page.getByText(text).first().waitFor();
// A button's name may begin with the character of its icon.
const press = (page, name) => page.getByRole("button", { name: new RegExp(`^\\W*${name}$`) }).first().click();
const row = (page, subject) => page.locator("#messagelist tr.message", { hasText: subject });
const isIdle = (page) => page.waitForFunction(() => window.rcmail?.loaded && !window.rcmail.busy && !window.jQuery.active);

async function visit(page, query) {
  await page.goto(`${WEBMAIL}?${query}`);
  await isIdle(page);
}

async function curlArguments() {
  return ["--silent", "--insecure", "--noproxy", "*", "--connect-timeout", "30", "--resolve", `${HOST}:443:${await ask("address", "floating")}`];
}

async function statusOf(path) {
  const args = [...(await curlArguments()), "--path-as-is", "-o", "/dev/null", "-w", "%{http_code}", WEBMAIL + path];
  try {
    return Number(execFileSync("curl", args));
  } catch (error) {
    return error.message;
  }
}

const answers = () => until("webmail", async () => (await statusOf("")) === 200);

async function logIn(account, login = account) {
  const page = await device({ viewport: { width: 1366, height: 800 }, locale: "en-US" });
  await page.goto(WEBMAIL.slice(0, -1));
  await page.fill("#rcmloginuser", login);
  await page.fill("#rcmloginpwd", `a password of ${account}`);
  await press(page, "Login");
  await page.waitForURL(/_task=mail/);
  await isIdle(page);
  return page;
}

// Opens the form for a new filter, identity or contact.
async function create(page, query) {
  await visit(page, query);
  await page.click("#layout-content a.create");
  const form = page.frameLocator("#layout-content iframe");
  await until("the form", () => form.locator("form").first().evaluate(() => window.rcmail?.loaded));
  return form;
}

async function compose(page, to, subject) {
  await visit(page, new URLSearchParams({ _task: "mail", _action: "compose", _to: to }));
  await page.fill("#compose-subject", subject);
  await page.fill("#composebody", `All about ${subject}`);
}

async function send(page) {
  await press(page, "Send");
  await page.waitForURL((url) => !url.searchParams.has("_action"));
  await isIdle(page);
}

async function attach(page, file) {
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), press(page, "Attach a file")]);
  await chooser.setFiles(file);
}

async function read(page, subject, folder = "INBOX") {
  await until(subject, () => visit(page, `_task=mail&_mbox=${encodeURIComponent(folder)}`).then(() => row(page, subject).count()));
  await row(page, subject).click();
  return page.frameLocator("#messagecontframe");
}

// A wrong password from another machine, which claims to be at this address. Returns the page.
async function guess(claimed) {
  const curl = async (...args) => ask("curl", "cave", ...(await curlArguments()), ...args, WEBMAIL);
  const form = await curl("--include");
  const [cookie, token] = [/(roundcube_sessid=\w+)/, /name="_token" value="(\w+)"/].map((it) => form.match(it)[1]);
  const headers = ["X-Real-Ip", "X_Real_Ip", "X.Real.Ip", "X-Forwarded-For"].flatMap((name) => ["-H", `${name}: ${claimed}`]);
  return curl("-b", cookie, ...headers, "-d", `_task=login&_action=login&_token=${token}&_user=marie&_pass=${claimed}`);
}

run({
  async "only Roundcube's public files are served"() {
    await answers();
    for (const path of ["installer/", "config/config.inc.php", "plugins/archive/archive.php", "plugins/archive/archive.php/a.js"]) {
      assert.equal(await statusOf(path), 403, path);
    }
  },

  async "send from an alias, filter, reply while on vacation, read and search"() {
    const bills = "Imp&APQ-ts";
    await inContainer("doveadm", "mailbox", "create", "-u", "paul", "-s", "Impôts");
    const paul = await logIn("paul");
    const rule = await create(paul, "_task=settings&_action=plugin.managesieve");
    await rule.locator("#_name").fill("Bills");
    await rule.locator("[name='_rule_target[0][]']").fill("bill");
    await rule.locator("#action_mailbox0").selectOption(bills);
    await press(rule, "Save");
    await shows(paul, "Filter saved successfully");
    await visit(paul, "_task=settings&_action=plugin.managesieve-vacation");
    await paul.fill("#vacation_subject", "Gone fishing");
    await paul.fill("#vacation_reason", "Back in août");
    await paul.selectOption("#vacation_status", "on");
    await press(paul, "Save");
    await shows(paul, "Out-of-office data saved successfully");

    const marie = await logIn("marie", "Marie@maison.lan");
    await compose(marie, "paul@maison.lan", "Stromrechnung");
    assert.equal(await marie.locator("#_from option:checked").innerText(), "marie <marie@maison.lan>");
    await marie.selectOption("#_from", { label: "marie <contact@maison.lan>" });
    await send(marie);
    for (const subject of ["Picnic", "A bill"]) {
      await compose(marie, "paul@maison.lan", subject);
      await send(marie);
    }
    await until("a reply to each address", () => visit(marie, "_task=mail").then(async () => (await row(marie, "Gone fishing").count()) === 2));
    await shows(await read(paul, "A bill", bills), "All about A bill");
    await shows(await read(paul, "Picnic"), "All about Picnic");
    await (await read(paul, "Stromrechnung")).locator("a[href='mailto:contact@maison.lan']").first().waitFor();
    await paul.fill("#mailsearchform", "about Strömrechnung");
    await paul.press("#mailsearchform", "Enter");
    await shows(paul, "1 messages found");
    assert.deepEqual([await row(paul, "Stromrechnung").count(), await row(paul, "Picnic").count()], [1, 0]);
  },

  async "the limits of any mail program apply"() {
    const page = await logIn("paul");
    const identity = await create(page, "_task=settings&_action=identities");
    await identity.locator("#rcmfd_email").fill("marie@maison.lan");
    await press(identity, "Save");
    await shows(page, "Successfully saved");
    await compose(page, "a@example.com, b@example.com", "Too many");
    await attach(page, { ...SCAN, buffer: Buffer.alloc(3_200_000) });
    await shows(page, "exceeds the maximum size");
    await press(page, "Send");
    await shows(page, "paul may write to 1 recipients an hour");
    await page.selectOption("#_from", { label: "marie@maison.lan" });
    await press(page, "Send");
    await shows(page, "not owned by user paul");
  },

  async "a guesser has to pause whatever address it claims, and the account's owner does not"() {
    let tries = 0;
    assert.match(await guess("192.0.2.0"), /Login failed/);
    while (!(await guess(`192.0.2.${++tries}`)).includes("Too many failed login attempts")) assert.ok(tries < 10, "it never has to pause");
    assert.doesNotMatch(await inContainer("doveadm", "penalty"), /127\.0\.0\.80|192\.0\.2\./);
    await logIn("marie");
  },

  async "Roundcube can't read mail or keys, and its database is migrated whole or not at all"() {
    await inContainer("python3", "-c", readFileSync(`${__dirname}/../mail/webmail.py`, "utf8"));
  },

  async "a new password ends the session, also for contacts"() {
    const page = await logIn("paul");
    await ask("set-secret", "mail/paul", "another password of paul");
    await until("the login page", async () => (await page.evaluate(() => fetch("?_task=addressbook").then((it) => it.text()))).includes("rcmloginuser"));
  },

  async "a session, an unsent attachment, settings and contacts outlive the radiator"() {
    const page = await logIn("marie");
    const contact = await create(page, "_task=addressbook&_source=0");
    await contact.locator("[name=_firstname]").fill("Léa");
    await contact.locator("[name^=_email]").first().fill("lea@example.com");
    await press(contact, "Save");
    await shows(page, "Successfully saved");
    await visit(page, "_task=settings&_action=edit-prefs&_section=mailbox");
    await page.fill("[name=_mail_pagesize]", "37");
    await Promise.all([page.waitForEvent("load"), press(page, "Save")]);
    await compose(page, "marie@maison.lan", "The scan");
    await attach(page, SCAN);
    await page.locator("#attachment-list a.filename").waitFor();

    await ask("fail-over", "mail");
    await answers();
    await isIdle(page);
    await send(page);
    const link = (await read(page, "The scan")).locator("a.filename", { hasText: SCAN.name });
    const [download] = await Promise.all([page.waitForEvent("download"), link.click()]);
    assert.ok(readFileSync(await download.path()).equals(SCAN.buffer), "the attachment has changed");
    await visit(page, "_task=settings&_action=edit-prefs&_section=mailbox");
    assert.equal(await page.inputValue("[name=_mail_pagesize]"), "37");
    await visit(page, "_task=addressbook&_source=0");
    await shows(page, "Léa");
  },
});
