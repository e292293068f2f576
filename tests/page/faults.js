// The page while radiators lose their power, until one is left.
"use strict";

const assert = require("node:assert/strict");
const lab = require("./lab");
const { RADIATORS, ask, isLive, loggedIn, plainAt, withoutReload } = lab;

const shows = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();

lab.run({
  async "the page outlives the radiator that serves it, and the majority"() {
    const serving = (await lab.json("status")).address.holder;
    const [next, last] = RADIATORS.filter((name) => name !== serving);
    const moving = await loggedIn(await plainAt("floating"), "marie");
    const orphan = await loggedIn(await plainAt(serving), "jean");
    const staying = await loggedIn(await plainAt(last), "paul");
    const reopened = await loggedIn(await plainAt("floating"), "lea", { locale: "fr-FR" });
    const checks = [];
    for (const page of [moving, orphan, staying]) checks.push(await isLive(page).then(() => withoutReload(page)));

    await ask("power-off", serving);
    await shows(orphan, "#lost", /No contact since \d\d:\d\d/);
    assert.doesNotMatch(await orphan.innerText("body"), /are running|Running/);
    // Only another radiator can say that.
    await shows(moving, `body.live #room-${serving}`, "No answer");
    await shows(moving, "#problems", "Check the computer’s power");
    await ask("thermidor", last, "target", last, "17");
    await shows(moving, `#room-${last} output`, "17°");
    await moving.locator(`#room-${last} button`).last().click();
    await shows(staying, `#room-${last} output`, "17.5°");

    await ask("power-off", next);
    await shows(staying, "body.live h1", "2 of 3 computers don’t answer");
    await shows(staying, "main", "Nothing can be changed");
    await shows(staying, `#room-${last}:not(.silent) .temp`, /^\d\d\.\d°$/);
    assert.ok(await staying.locator("main button").count());
    assert.deepEqual(await staying.locator("main button:enabled").allInnerTexts(), []);
    for (const isTheSame of checks) await isTheSame();

    // The floating address is dead now. A page that is open there, or opened again, asks the radiators themselves.
    await reopened.goto("about:blank");
    await reopened.goto(`${await plainAt("floating")}/`);
    for (const page of [moving, reopened]) {
      const marked = async (answers) => (await page.locator(`#lost [data-answers=${answers}] b`).allInnerTexts()).map((it) => it.toLowerCase());
      await lab.until("the computers that are off", async () => (await marked(false)).sort().join() === [serving, next].sort().join());
      assert.deepEqual(await marked(true), [last]);
      assert.doesNotMatch(await page.innerText("body"), /are running|Running|fonctionnent/);
    }
    await shows(reopened, "#lost", "allumez-le");

    await staying.reload();
    await shows(staying, "body.live h1", "2 of 3 computers don’t answer");
  },
});
