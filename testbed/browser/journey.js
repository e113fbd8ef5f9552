// A user's first day, with the keyboard alone. After the sign-in link, no page is opened by its address, and none is reloaded.
const { assert, json, navigate, newPage, run, settled, slipway, until } = require("./harness");

const TABS_MAX = 80;

run(async (browser) => {
  const link = json("dashboard").url;
  const page = await newPage(browser);
  const dialog = page.locator(":popover-open");
  const see = (text, where = "main") => page.locator(where).getByText(text).filter({ visible: true }).first().waitFor();

  async function tabTo(target) {
    await target.waitFor();
    for (let tabs = 0; !(await target.evaluate((element) => element === document.activeElement)); tabs++) {
      assert(tabs < TABS_MAX, `the keyboard does not reach ${target}`);
      await page.keyboard.press("Tab");
    }
  }
  async function press(name, where = page) {
    await tabTo(where.getByRole("button", { name, exact: true }).first());
    await page.keyboard.press("Enter");
  }
  async function follow(name, where = page) {
    await tabTo(where.getByRole("link", { name, exact: true }).first());
    await navigate(page, () => page.keyboard.press("Enter"));
  }
  async function open(name, where) {
    await press(name, where);
    await page.locator(":popover-open :focus").waitFor();
  }
  async function type(name, text, where = dialog) {
    await tabTo(where.locator(`[name=${name}]:not([type=hidden])`));
    await page.keyboard.press("Control+A");
    await page.keyboard.type(text);
  }
  const tab = (name) => follow(name, page.locator("#app-tabs"));
  async function setVariable(name, value) {
    await tab("Config");
    await open("Set a variable");
    await type("name", name);
    await type("value", value);
    await see(`slipway env set ${name}=${value} --app blog`);
    await press("Preview", dialog);
    await see(name, ".diff");
    await press("Apply", dialog);
    await see(`set ${name}`, "#toast");
    await page.locator(`#variable-${name}-`).waitFor();
    assert(!(await page.innerText("main")).includes(value), "the value is not masked");
    await settled("blog");
  }
  const sql = (statement) => slipway(["pg", "psql", "--app", "blog", "--", "-Atc", statement]);

  console.log("sign in");
  await page.goto(link);
  await navigate(page, () => press("Continue"));
  await see("There are no apps yet");

  console.log("create an app, and watch its build");
  await follow("New app");
  await follow("Git URL");
  await type("name", "blog", page);
  await type("url", process.env.GIT_URL, page);
  await page.keyboard.press("Enter");
  await page.waitForURL(/\/builds\//);
  // The build waits for a file that appears only after its output was seen.
  await see("waiting for the gate", "#output");
  await see("Running");
  require("node:fs").writeFileSync(process.env.GATE_FILE, "open");
  await see("Deployed");
  await see("Time per step");

  console.log("set config");
  await setVariable("GREETING", "aloha");

  console.log("scale");
  await tab("Overview");
  await open("Scale");
  await type("count", "2");
  await page.keyboard.press("Enter");
  await see("2 of 2 up");
  await dialog.waitFor({ state: "detached" });

  console.log("read live logs");
  await navigate(page, () => page.keyboard.press("]"));
  await see("started with aloha", "#log");
  slipway("run --app blog --detached -- echo a later line");
  await see("a later line", "#log");
  await type("grep", "LATER", page);
  await navigate(page, () => page.keyboard.press("Enter"));
  await see("a later line", "#log");
  assert(!(await page.innerText("#log")).includes("started"), "the filter passes other lines");

  console.log("roll back");
  await tab("History");
  await open("Roll back", page.locator("#release-v1"));
  await press("Roll back", dialog);
  await page.waitForURL(/\/deployments$/);
  await page.locator("li", { hasText: "v2 → v1" }).getByText("Complete").waitFor();
  assert(!slipway("env --app blog").includes("GREETING"));

  console.log("add a database");
  await tab("Databases");
  await open("Add a database");
  await navigate(page, () => press("Add", dialog));
  await see("Available", "#databases");
  await until("the database's variables", () => slipway("env --app blog").includes("DATABASE_URL"));
  await settled("blog");
  const database = await page.innerText("#databases .name");
  await follow(database);
  await open("Back up now");
  await press("Back up now", dialog);
  await see("Backed up", "#toast");

  console.log("restore it");
  sql("create table notes as select 'kept' as note");
  const time = sql(`select to_char(clock_timestamp() at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') from pg_sleep(0.01)`);
  sql("select pg_sleep(0.01); update notes set note = 'lost'");
  await open("Restore");
  await type("time", time);
  await type("confirm", database);
  await page.keyboard.press("Enter");
  await see("Restored to", "#toast");
  assert.equal(sql("select note from notes"), "kept");
  await see("Available");

  console.log("see a condition appear and clear");
  slipway(["task", "set", "report", "--at", "0 3 1 1 *", "--app", "blog", "--", "sh", "-c", 'test -n "$FIXED"']);
  async function runTask() {
    await tab("Tasks");
    await open("Run now");
    await press("Run now", dialog);
    await see("Requested a run", "#toast");
  }
  const condition = page.locator("[data-condition=task_failing]");
  async function goToApps() {
    await page.keyboard.press("g");
    await navigate(page, () => page.keyboard.press("a"));
  }
  await runTask();
  await goToApps();
  await condition.getByText("task report of blog failed").waitFor();
  assert.equal(await condition.locator("[data-fix]").getAttribute("href"), "/apps/blog/tasks");
  await page.keyboard.press("/");
  await page.keyboard.type("blo");
  await page.keyboard.press("ArrowDown");
  await navigate(page, () => page.keyboard.press("Enter"));
  await setVariable("FIXED", "indeed");
  await goToApps();
  await condition.waitFor();
  slipway("task run report --app blog");
  await condition.waitFor({ state: "detached" });
  assert.deepEqual(page.errors, []);

  console.log("lose the connection, and recover");
  slipway("scale web=0 --app slipway-dashboard");
  await see("Not up to date", "#offline");
  slipway("create meanwhile --no-remote");
  slipway("scale web=1 --app slipway-dashboard");
  await page.locator("#app-meanwhile").waitFor();
  await page.locator("#offline").waitFor({ state: "hidden" });

  console.log("a link works once");
  const second = await newPage(browser);
  await second.goto(link);
  await second.getByRole("button", { name: "Continue" }).click();
  await second.getByRole("alert").waitFor();
  assert.equal(json("dashboard sessions").length, 1);
});
