// Checks a page for accessibility in both themes, for a phone's width, and for users' markup.
// With SCREENSHOTS set to a directory, it also saves pictures.
const { source: axe } = require("axe-core");

const WIDE = { width: 1280, height: 860 };
const PHONE = { width: 375, height: 740 };

const faults = [];

async function screenshot(page, name, isWhole) {
  const path = `${process.env.SCREENSHOTS}/${name.replace(/[^\w-]+/g, "_").slice(0, 90)}.png`;
  if (process.env.SCREENSHOTS) await page.screenshot({ path, fullPage: isWhole });
}

/** Checks the page as it is now, or only its open dialog. */
async function inspect(page, name, part) {
  await page.evaluate(`window.axe || (() => { ${axe} })()`);
  for (const [colorScheme, size] of [["light", WIDE], ["dark", PHONE]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(size);
    const { violations } = await page.evaluate((part) => window.axe.run(part ?? document, { resultTypes: ["violations"] }), part);
    for (const { id, impact, nodes } of violations.filter((one) => ["serious", "critical"].includes(one.impact))) {
      faults.push(`${name}, ${colorScheme}: ${impact} ${id}: ${nodes[0].html.slice(0, 200)}`);
    }
    const excess = await page.evaluate((part) => {
      const element = document.querySelector(part ?? "html");
      return element.scrollWidth - element.clientWidth;
    }, part);
    if (excess > 0) faults.push(`${name} scrolls sideways by ${excess} px at ${size.width} px`);
    const hidden = await page.locator("nav a:visible").evaluateAll((links) => links.filter((link) => link.getBoundingClientRect().right > innerWidth).length);
    if (hidden) faults.push(`${name} has ${hidden} tabs off the screen at ${size.width} px`);
    await screenshot(page, `${colorScheme}${name}`, !part);
  }
  if (await page.locator("#injected").count()) faults.push(`${name} has a user's markup`);
  const text = await page.innerText("body");
  if (text.includes("\x1b") || /\b(undefined|None|NaN)\b/.test(text)) faults.push(`${name} has an escape or a missing value`);
}

module.exports = { faults, inspect };
