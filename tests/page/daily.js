// What a family and its admin do with the page while all is well.
"use strict";

const assert = require("node:assert/strict");
const lab = require("./lab");
const { SECURE, device, isLive, loggedIn, plainAt, targetOf, thermidor, until, withoutReload } = lab;

const button = (page, name) => page.getByRole("button", { name, exact: true });
const shows = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const hasTarget = (room, celsius) => until(`${celsius} °C in ${room}`, async () => (await targetOf(room)) === celsius);

function changesSentBy(page) {
  const sent = [];
  page.on("request", (request) => request.method() === "POST" && sent.push(request.postData()));
  return sent;
}

// Presses Tab until that element has the focus, which must be visible.
async function tabTo(page, locator) {
  await locator.waitFor();
  for (let presses = 0; !(await locator.evaluate((it) => it === document.activeElement)); presses++) {
    assert.ok(presses < 60, `Tab does not reach ${locator}`);
    await page.keyboard.press("Tab");
  }
  assert.notEqual(await locator.evaluate((it) => getComputedStyle(it).outlineStyle), "none");
}

lab.run({
  async "a link logs one device in"() {
    const [url, page, other] = [(await plainAt("floating")) + (await lab.link("marie")), await device(), await device()];
    await lab.open(page, url);
    await shows(page, "h1", "Welcome, marie");
    await button(page, "Log in on this device").click();
    await shows(page, "#room-salon .temp", "19.3°");
    await isLive(page);
    await other.goto(url);
    await shows(other, "h1", "used already");
    await other.getByRole("link", { name: "Home" }).click();
    await shows(other, "h2", "you need a link");
    assert.doesNotMatch(await other.innerText("body"), /°/);
  },

  async "a tap shows in `status`, and `target` on the open page"() {
    const page = await loggedIn(await plainAt("floating"), "marie", { hasTouch: true, isMobile: true });
    const isTheSame = await withoutReload(page);
    await button(page, "Salon: warmer").tap();
    await hasTarget("salon", 20.5);
    await shows(page, "#room-salon.held output", /^20\.5°until/);
    await thermidor("target", "bureau", "22.5");
    await shows(page, "#room-bureau output", "22.5°");
    await button(page, "Away").tap();
    await shows(page, "[aria-pressed=true]", "Away");
    assert.equal((await lab.json("status")).mode.mode, "away");
    await button(page, "At home").tap();
    await shows(page, "[aria-pressed=true]", "At home");

    const sent = changesSentBy(page);
    await button(page, "Bureau: warmer").evaluate((it) => [1, 2, 3, 4, 5].forEach(() => it.click()));
    await hasTarget("bureau", 24);
    assert.equal(sent.length, 1, "quick taps are one change, which ends at the family's limit");
    await isTheSame();
  },

  async "a tap is sent although the page is left at once"() {
    const page = await loggedIn(await plainAt("floating"), "marie");
    await isLive(page);
    const before = await targetOf("bureau");
    await button(page, "Bureau: cooler").evaluate((it) => (it.click(), location.assign("/me")));
    await hasTarget("bureau", before - 0.5);
    await thermidor("target", "bureau", String(before));
  },

  async "scrolling over a room changes nothing"() {
    const page = await loggedIn(await plainAt("floating"), "marie", { hasTouch: true, viewport: { width: 390, height: 500 } });
    const [sent, touch] = [changesSentBy(page), await page.context().newCDPSession(page)];
    await isLive(page);
    const [plus, before] = [button(page, "Salon: warmer"), await page.innerText("#room-salon output b")];
    const byWheel = async (x, y) => (await page.mouse.move(x, y), page.mouse.wheel(0, 120));
    const byFinger = async (x, y) => {
      await touch.send("Input.dispatchTouchEvent", { type: "touchStart", touchPoints: [{ x, y }] });
      for (const up of [20, 60, 120]) await touch.send("Input.dispatchTouchEvent", { type: "touchMove", touchPoints: [{ x, y: y - up }] });
      await touch.send("Input.dispatchTouchEvent", { type: "touchEnd", touchPoints: [] });
    };
    for (const scroll of [byWheel, byFinger]) {
      await page.evaluate(() => scrollTo(0, 0));
      const { x, y } = await plus.boundingBox();
      await scroll(x + 20, y + 20);
      await until("the page to scroll", () => page.evaluate(() => scrollY > 0));
      // Longer than a tap waits.
      await page.waitForTimeout(1500);
    }
    assert.deepEqual([sent, await page.innerText("#room-salon output b")], [[], before]);
  },

  async "the keyboard is enough"() {
    const page = await device({ viewport: { width: 1366, height: 800 } });
    const press = async (locator, key = "Enter") => (await tabTo(page, locator), page.keyboard.press(key));
    await page.goto(SECURE + (await lab.link()));
    await press(button(page, "Log in on this device"));
    await isLive(page);
    await press(button(page, "Cave: warmer"), "Space");
    await hasTarget("cave", 20.5);
    await shows(page, "#room-cave.held form:not([data-keep])", "20.5°");
    // The new rendering has left the focus where it was.
    await page.keyboard.press("Enter");
    await hasTarget("cave", 21);
    await press(page.getByRole("link", { name: "Cave", exact: true }));
    await press(button(page, "Back to schedule"));
    await hasTarget("cave", 20);
    await press(page.locator("nav").getByRole("link", { name: "System" }));
    await shows(page, "h1", "System");
  },

  async "a room's form works in French"() {
    const page = await loggedIn(await plainAt("bureau"), "jean", { locale: "fr-FR" });
    await button(page, "Cave : moins chaud").click();
    await hasTarget("cave", 19.5);
    await shows(page, "#room-cave output", "19,5°");
    await page.getByRole("link", { name: "Cave", exact: true }).click();
    await page.getByLabel("Consigne (°C)").fill("22");
    await button(page, "Régler").click();
    await hasTarget("cave", 22);
  },

  async "an app's log is live, is text, and has a filter"() {
    const page = await loggedIn(SECURE);
    await page.locator("#app-talker a").click();
    await shows(page, "#log div", "<script>alert(1)</script>");
    const ticks = page.locator("#log div:visible", { hasText: "tick" });
    const newest = await ticks.last().innerText();
    await until("a new line", async () => (await ticks.last().innerText()) > newest);
    assert.equal(await page.locator("#log script").count(), 0);
    await page.getByLabel("Filter").fill("TOCK");
    const tocks = page.locator("#log div:visible");
    const count = await tocks.count();
    await until("a new line that passes", async () => (await tocks.count()) > count);
    assert.equal(await ticks.count(), 0);
    await button(page, "Stop").click();
    await shows(page, "#toast", "thermidor");
    await shows(page, "h1", "Stopped");
    assert.equal(await page.getByLabel("Filter").inputValue(), "TOCK");
    await button(page, "Start").click();
    await shows(page, "h1", "Running");
  },

  async "home.yaml is edited by plan and apply"() {
    const page = await loggedIn(SECURE);
    await page.goto(`${SECURE}/edit`);
    const text = page.getByLabel("The text");
    await text.fill((await text.inputValue()).replace("target: 20", "target: 18.5"));
    await button(page, "Show the plan").click();
    await shows(page, "#plan", "salon");
    assert.doesNotMatch(await thermidor("home-yaml"), /target: 18\.5/);
    await button(page, "Apply").click();
    await shows(page, "h2", "Saved");
    await until("the new text", async () => (await thermidor("home-yaml")).includes("target: 18.5"));
  },

  async "a browser that has emptied its storage stays logged in, until it logs out"() {
    for (const origin of [await plainAt("floating"), SECURE]) {
      const page = await loggedIn(origin, "marie");
      await page.evaluate(() => localStorage.clear());
      await page.goto(`${origin}/me`);
      await button(page, "Log out").click();
      await shows(page, "h2", "you need a link");
      await page.evaluate(() => localStorage.clear());
      await page.reload();
      await shows(page, "h2", "you need a link");
    }
  },

  async "a revoked device is logged out"() {
    const page = await loggedIn(await plainAt("cave"), "guest");
    await isLive(page);
    await thermidor("page", "rm", "guest");
    await shows(page, "h2", "you need a link");
    assert.doesNotMatch(await page.innerText("body"), /°/);
  },
});
