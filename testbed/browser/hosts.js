// A cluster of three hosts: a drain, and the loss of the quorum. HOST runs a job of the app shop, and the browser is on another one.
const { existsSync, writeFileSync } = require("node:fs");
const { assert, json, navigate, run, signIn, until } = require("./harness");

const { HOST, POWER_FILE } = process.env;

/** Has the test switch the two other hosts off or on, and waits until it has. */
async function power(state) {
  writeFileSync(`${POWER_FILE}-${state}`, "");
  await until(`the power to be ${state}`, () => existsSync(`${POWER_FILE}-${state}-done`));
}

run(async (browser) => {
  const page = await signIn(browser);
  const dialog = page.locator(":popover-open");
  const state = (text) => page.locator(".head .state").getByText(text, { exact: true }).waitFor();
  const hostsOfShop = () => json("ps --app shop").filter((job) => job.state === "up").map((job) => job.host_id);

  await page.goto("/hosts");
  assert.equal(await page.locator("[id^=host-] .state.good").count(), 3);
  assert(hostsOfShop().includes(HOST));
  // The page's first update comes while its dialog is open, and removes nodes in front of it.
  let letUpdate;
  const mayUpdate = new Promise((resolve) => (letUpdate = resolve));
  await page.route(`**/hosts/${HOST}`, async (route) => {
    if (route.request().resourceType() === "eventsource") await mayUpdate;
    await route.continue().catch(() => {});
  });
  await navigate(page, () => page.getByRole("link", { name: HOST, exact: true }).click());
  await page.getByRole("button", { name: "Drain", exact: true }).first().click();
  await dialog.locator("[name=confirm]").fill(HOST);
  await page.locator("h1").evaluate((title) => title.parentElement.insertAdjacentHTML("beforebegin", "<p class=outdated></p>"));
  letUpdate();
  await page.locator(".outdated").waitFor({ state: "detached" });
  assert.equal(await dialog.count(), 1, "an update has closed the dialog");
  assert.equal(await dialog.locator("[name=confirm]").inputValue(), HOST);
  await page.keyboard.press("Enter");
  await state("Drained");
  assert.equal(hostsOfShop().filter((host) => host !== HOST).length, 3);

  await page.getByRole("button", { name: "Undrain" }).first().click();
  await dialog.getByRole("button", { name: "Undrain" }).click();
  await state("Up");

  await power("off");
  await page.locator("#offline").getByText("Not up to date").waitFor();
  await page.reload();
  await page.getByText("the store has no quorum").waitFor();
  await power("on");
  await state("Up");
  console.log("drained a host, and came back after the loss of the quorum");
});
