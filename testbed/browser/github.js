// Creates the GitHub App at the mock on the machine PEER, and an app from one of its repositories.
const { readFileSync } = require("node:fs");
const { assert, navigate, post, run, signIn } = require("./harness");
const { faults, inspect } = require("./inspect");

const SERVER = `${process.env.PEER}:8443`;

run(async (browser) => {
  const page = await signIn(browser);
  const press = (name) => page.getByRole("button", { name }).last().click();
  await page.goto("/new");
  await navigate(page, () => page.getByRole("link", { name: "GitHub App" }).click());
  await page.getByLabel("Organization").fill("team");
  await page.getByLabel("Server").fill(SERVER);
  await press("Create the App");
  await navigate(page, () => press("Continue to"));
  await page.getByLabel("CA certificate").fill(readFileSync(process.env.CA_FILE, "utf8"));
  await inspect(page, "/github#returned");

  const other = await signIn(browser);
  assert.match((await post(other, "/github/create", Object.fromEntries(new URL(page.url()).searchParams))).error, /not from this session/);
  await navigate(page, () => press("Store the App"));
  assert.equal(await page.getByRole("link", { name: "Install it" }).getAttribute("href"), `https://${SERVER}/apps/slipway/installations/new`);
  await inspect(page, "/github#stored");

  await page.goto("/new");
  assert.equal(await page.locator("datalist option").count(), 61);
  await inspect(page, "/new#github");
  await page.locator("[name=name]").fill("site");
  await page.locator("[name=url]").fill(await page.locator("datalist option").first().getAttribute("value"));
  await press("Connect and deploy");
  await page.waitForURL("/apps/site/repository");
  await page.locator("main").getByText("through the GitHub App").waitFor();
  assert.deepEqual([...faults, ...page.errors], []);
});
