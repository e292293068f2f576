// For scripts/screenshot: logs in by a link, lets the home heat for some seconds, and takes a picture of Home.
"use strict";

const { chromium } = require("playwright-core");

async function main(link, heatSeconds, path) {
  const browser = await chromium.launch({ executablePath: "/usr/bin/chromium" });
  try {
    // The certificate is signed by the home's own root.
    const page = await browser.newPage({ viewport: { width: 1366, height: 768 }, locale: "en-GB", ignoreHTTPSErrors: true });
    await page.goto(link);
    await page.locator("main form button").first().click();
    await page.waitForSelector("#house");
    await page.waitForTimeout(1000 * heatSeconds);
    await page.waitForSelector("body.live");
    await page.screenshot({ path, fullPage: true, animations: "disabled" });
  } finally {
    await browser.close();
  }
}

main(...process.argv.slice(2)).catch((error) => {
  console.error(error);
  process.exitCode = 1;
});
