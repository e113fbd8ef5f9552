// Visits every page and opens every kind of dialog: accessibility in both themes, a phone's width, users' text, and the CLI commands.
const { spawnSync } = require("node:child_process");
const { MARKUP, assert, declared, matches, newPage, run, signIn } = require("./harness");
const { faults, inspect } = require("./inspect");

/** Pages that no link of blog or of the cluster leads to, or that differ by their query. */
const MORE = [
  "/apps/meanwhile",
  "/apps/waiting",
  "/apps/waiting/jobs/web",
  "/apps/shop-web",
  "/apps/shop-web/volumes",
  "/apps/customer-invoice-exports-eu-west-staging",
  "/apps/slipway-dashboard",
  "/apps/blog/logs?requests=1",
  "/apps/blog/logs?type=gone",
  "/apps/blog/requests?by=client&range=7d",
  "/new?from=compose",
  "/github?server=github.com",
  "/apps/shop-web/project",
  "/apps/notes",
  "/?system=1",
  `/?search=${encodeURIComponent(MARKUP)}`,
  `/apps/blog/logs?grep=${encodeURIComponent(`(${MARKUP}`)}`,
  `/audit?by=${encodeURIComponent(MARKUP)}`,
];

/** Text of the fixture that pages must show as it is. */
const SHOWN = [
  ["/apps/blog/logs", MARKUP],
  ["/apps/blog/logs?requests=1", "<img/src=x/id=injected>"],
  [`/apps/blog/logs?job=${encodeURIComponent(MARKUP)}`, "not found"],
  ["/apps/blog/requests", "<img/src=x/id=injected>"],
  ["/apps/blog/builds", MARKUP],
  ["/apps/blog/settings", MARKUP],
  ["/apps/blog/previews", "<img/src=x/id=injected>"],
  ["/apps/blog/repository", "has no branch <img/src=x/id=injected>"],
  ["/apps/blog/tasks", "<img src=x id=injected"],
  ["/apps/customer-invoice-exports-eu-west-staging", MARKUP],
  ["/apps/waiting/jobs/web", "without the required tags"],
  ["/new/catalog", MARKUP],
  ["/access", MARKUP],
  ["/sessions", "<img src=x"],
];

/** Checks that a shell can read a command, and that the CLI knows its words and flags. */
function checkCommand(command) {
  const examples = { TIME: "2026-01-01T00:00:00Z", URL: "https://example.test/a.git", DOMAIN: "example.test" };
  for (const one of command.split(" && ").filter((one) => one.startsWith("slipway "))) {
    const line = one.split(" -- ")[0].replace(/(?<= )[A-Z]+(?= |$)/g, (word) => examples[word] ?? "a");
    // Arguments are parsed in order, so a wrong one fails before the help is printed.
    const { status, stderr } = spawnSync("sh", ["-c", `slipway() { "$SLIPWAY_BIN" "$@" --help; }; ${line}`], { encoding: "utf8" });
    if (status !== 0 || stderr) faults.push(`${one}: ${stderr}`);
  }
}

run(async (browser) => {
  const page = await signIn(browser);
  const patterns = declared("pages.rs");
  const left = new Set(patterns);
  const queue = ["/", ...MORE];
  const dialogs = new Set();
  const commands = new Set();
  // people.js has the pages that only the CLI leads to.
  ["/", "/device", "/confirm/:confirmation"].forEach((pattern) => left.delete(pattern));
  for (const path of queue) {
    const status = (await page.goto(path)).status();
    if (status !== 200) faults.push(`${path}: status ${status}: ${await page.innerText("main")}`);
    if (/\/databases\/./.test(path) && status === 200) await page.locator("#backups table, #backups .notice").waitFor();
    if (path.endsWith("/logs")) await page.locator("#log p").first().waitFor();
    await inspect(page, path);
    for (const button of await page.locator("main [aria-haspopup], .account").all()) {
      const id = await button.getAttribute("popovertarget");
      const action = await page.locator(`[id="${id}"] form`).getAttribute("action");
      const kind = `${declared("actions.rs").find((pattern) => matches(pattern, action))} ${await button.textContent()}`;
      if (dialogs.has(kind)) continue;
      dialogs.add(kind);
      await button.click();
      await page.locator(":popover-open :focus").waitFor();
      await inspect(page, `${path}#${id}`, ":popover-open");
      (await page.locator(":popover-open .command code").allTextContents()).forEach((command) => commands.add(command));
      await page.keyboard.press("Escape");
    }
    (await page.locator(".command code:visible").allTextContents()).forEach((command) => commands.add(command));
    for (const link of await page.locator("a[href^='/']").evaluateAll((links) => links.map((link) => link.getAttribute("href")))) {
      const pattern = [...left].find((pattern) => matches(pattern, link));
      if (!pattern || /^\/apps\/(?!blog\b)/.test(link) || link.includes("?")) continue;
      left.delete(pattern);
      queue.push(link);
    }
  }
  assert.deepEqual([...left], [], "no link leads to these pages");
  commands.forEach(checkCommand);

  for (const [path, text] of SHOWN) {
    await page.goto(path);
    await page.locator("main").getByText(text).first().waitFor();
    assert.equal(await page.locator("#injected").count(), 0, path);
  }
  await page.goto("/apps/blog/config");
  await page.locator("#variable-NOTE- [aria-haspopup]").first().click();
  await page.getByRole("button", { name: "Show the value" }).click();
  assert.equal(await page.innerText(":popover-open .result code"), MARKUP);
  await page.goto("/apps/blog/run");
  await page.getByLabel("Command").fill('echo "$NOTE"');
  await page.keyboard.press("Enter");
  await page.locator(".result").getByText(MARKUP).waitFor();
  await inspect(page, "/apps/blog/run#output");
  assert.deepEqual(page.errors, []);

  assert.equal((await page.goto(`/apps/${encodeURIComponent(MARKUP)}`)).status(), 404);
  await inspect(page, "/not-found");
  const stranger = await newPage(browser, { baseURL: page.origin });
  for (const path of ["/sign-in", "/sign-in/link", "/sign-in/invitation?code=ABCD"]) {
    await stranger.goto(path);
    await inspect(stranger, path);
  }
  assert.deepEqual(faults, []);
  console.log(`${queue.length + 4} pages, ${dialogs.size} dialogs, ${commands.size} commands`);
});
