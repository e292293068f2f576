// Checks screens that the example `screens` has written against WCAG 2.2 AA:
//
//   NODE_PATH=$(scripts/program node_modules) node tests/page/stored.js DIR/long-names.*.html
"use strict";

const { pathToFileURL } = require("node:url");
const { launch, faultsOf } = require("./browser");

(async () => {
  const [browser, files] = [await launch(), process.argv.slice(2)];
  const page = await browser.newPage();
  let count = 0;
  for (const file of files) {
    await page.goto(pathToFileURL(file).href);
    for (const fault of await faultsOf(page)) console.log(`${++count}. ${fault}`);
  }
  await browser.close();
  console.log(`${count} faults on ${files.length} screens`);
  process.exitCode = count || !files.length ? 1 : 0;
})();
