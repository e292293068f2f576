// Debian's Chromium, and the check of one page against WCAG 2.2 AA.
"use strict";

const { chromium } = require("playwright-core");
const axe = require("axe-core");

const WCAG = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"];
const WIDTHS = [320, 390, 1366];

const launch = (...args) => chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-proxy-server", ...args] });

// Returns a line for each fault of the page as it stands, light and dark, at each width.
async function faultsOf(page) {
  const faults = [];
  await page.evaluate(axe.source);
  for (const width of WIDTHS) {
    await page.setViewportSize({ width, height: 800 });
    for (const colorScheme of ["light", "dark"]) {
      await page.emulateMedia({ colorScheme });
      const found = await page.evaluate(async (tags) => {
        const { violations } = await window.axe.run({ runOnly: tags, resultTypes: ["violations"], preload: false });
        const lines = violations.flatMap(({ id, nodes }) => nodes.map((it) => `${id} at ${it.target}: ${it.failureSummary}`));
        const { scrollWidth, clientWidth } = document.documentElement;
        return scrollWidth > clientWidth ? [...lines, `it scrolls sideways by ${scrollWidth - clientWidth} px`] : lines;
      }, WCAG);
      faults.push(...found.map((line) => `${page.url()}, ${width} px, ${colorScheme}: ${line}`));
    }
  }
  return faults;
}

module.exports = { launch, faultsOf };
