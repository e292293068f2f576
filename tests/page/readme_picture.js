// For scripts/screenshot: logs in by a link, lets the home heat for some seconds, and takes a picture of Home.
"use strict";

const { launch } = require("./browser");

const WIDTH = 1366;
const MARGIN = 14; // below the house, where the picture ends

async function main(link, heatSeconds, path) {
  const browser = await launch();
  try {
    // The certificate is signed by the home's own root.
    const page = await browser.newPage({ viewport: { width: WIDTH, height: 768 }, locale: "en-GB", ignoreHTTPSErrors: true });
    await page.goto(link);
    await page.locator("main form button").first().click();
    await page.waitForSelector("#house");
    // The pointer would underline what has taken the button's place.
    await page.mouse.move(0, 0);
    await page.waitForTimeout(1000 * heatSeconds);
    await page.waitForSelector("body.live");
    const house = await page.locator("#house").boundingBox();
    const clip = { x: 0, y: 0, width: WIDTH, height: house.y + house.height + MARGIN };
    await page.screenshot({ path, clip, fullPage: true, animations: "disabled" });
  } finally {
    await browser.close();
  }
}

main(...process.argv.slice(2)).catch((error) => {
  console.error(error);
  process.exitCode = 1;
});
