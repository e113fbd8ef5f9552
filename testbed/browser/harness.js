// What the browser tests of the dashboard share. They run on the host of a test cluster; testbed/tests/it/dashboard.rs starts them.
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { setTimeout: pause } = require("node:timers/promises");
const { chromium } = require("playwright-core");

const TIMEOUT_MS = Number(process.env.TIMEOUT_MS ?? 180_000);
const LAG_MS = Number(process.env.LAG_MS ?? 0);

/** Text that shows if it is taken for markup, a template or a terminal's escape. */
const MARKUP = `<img src=x id=injected onerror=alert(1)>"'&amp;{{7*7}}</script>`;

function slipway(args, input) {
  const words = typeof args === "string" ? args.split(" ") : args;
  return execFileSync(process.env.SLIPWAY_BIN, words, { encoding: "utf8", input, stdio: "pipe", maxBuffer: 1 << 28 }).trim();
}

const json = (args) => JSON.parse(slipway(`${args} --json`));

/** Calls `check` until it returns something. An exception means not yet. */
async function until(what, check) {
  let last;
  for (const end = Date.now() + TIMEOUT_MS; Date.now() < end; await pause(100)) {
    try {
      const value = await check();
      if (value) return value;
    } catch (error) {
      last = error;
    }
  }
  throw new Error(`timed out waiting for ${what}`, { cause: last });
}

/** The paths in one of the dashboard's tables, so that a test fails if it leaves one out. */
function declared(file) {
  const source = readFileSync(`${__dirname}/../../dashboard/src/${file}`, "utf8");
  const paths = [...source.matchAll(/^ +(?:page|action)\("([^"]+)"/gm)].map((match) => match[1]);
  assert(paths.length > 20, `the table of ${file} was not found`);
  return paths;
}

const matches = (pattern, path) => new RegExp(`^${pattern.replace(/:\w+/g, "[^/]+")}$`).test(path.split("?")[0]);

/** Delays pages, scripts and the outcomes of forms, but not live updates, so that a step which does not wait for them fails. */
async function addLag(context) {
  await context.route("**", async (route) => {
    if (["document", "script"].includes(route.request().resourceType())) await pause(LAG_MS);
    await route.continue().catch(() => {});
  });
  await context.addInitScript((lag) => {
    const { fetch } = window;
    const delay = (response) => new Promise((resolve) => setTimeout(resolve, document.querySelector("[aria-busy=true]") ? lag : 0, response));
    window.fetch = (...args) => fetch(...args).then(delay);
  }, LAG_MS);
}

/** A page with cookies of its own. Its `errors` are what its console showed. */
async function newPage(browser, options = {}) {
  const context = await browser.newContext({ ignoreHTTPSErrors: true, reducedMotion: "reduce", ...options });
  context.setDefaultTimeout(TIMEOUT_MS);
  if (LAG_MS) await addLag(context);
  const page = await context.newPage();
  page.errors = [];
  page.on("console", (message) => ["error", "warning"].includes(message.type()) && page.errors.push(`${page.url()}: ${message.text()}`));
  page.on("pageerror", (error) => page.errors.push(`${page.url()}: ${error}`));
  page.on("dialog", (dialog) => page.errors.push(`${page.url()}: a script opened a dialog`) && dialog.dismiss());
  page.origin = options.baseURL;
  return page;
}

/**
 * Does a step that leads to another page, or to the same one again, and waits until that page has run its scripts. Text on the
 * page is no sign of that: it shows before the scripts run, and a live update can bring it before the page is left.
 */
async function navigate(page, step) {
  await page.waitForLoadState();
  await Promise.all([page.waitForEvent("load"), step()]);
}

/** A page that is signed in with a token, or with a link of the host's root. */
async function signIn(browser, { token, ...options } = {}) {
  const link = new URL(json("dashboard").url);
  const page = await newPage(browser, { baseURL: link.origin, ...options });
  if (token) {
    await page.goto("/sign-in");
    await page.getByLabel("Token").fill(token);
    await page.keyboard.press("Enter");
  } else {
    await page.goto(link.href);
    await page.getByRole("button", { name: "Continue" }).click();
  }
  await page.waitForURL("/");
  return page;
}

/** Sends a form from the current page, as its script does. Returns the status, and the outcome with all output. */
function post(page, path, fields = {}) {
  return page.evaluate(async ([path, fields]) => {
    const body = new URLSearchParams({ csrf: document.querySelector("[name=csrf]").value, ...fields });
    const response = await fetch(path, { method: "POST", headers: { Accept: "application/x-ndjson" }, body });
    const lines = (await response.text()).trim().split("\n").map((line) => JSON.parse(line));
    return { status: response.status, ...lines.at(-1), output: lines.map((line) => line.output ?? "").join("") };
  }, [path, fields]);
}

/** The same for a form that must succeed. */
async function act(page, path, fields) {
  const outcome = await post(page, path, fields);
  assert(outcome.status === 200 && !outcome.error, `${path}: ${JSON.stringify(outcome)}`);
  return outcome;
}

function newToken(name, role, app) {
  return JSON.parse(slipway(["token", "create", name, "--role", role, ...(app ? ["--for", app] : []), "--json"])).token.secret;
}

const settled = (app) => until(`the deployments of ${app}`, () => json(`deployments --app ${app}`).every((one) => ["complete", "failed"].includes(one.status)));

/** Runs a test with Debian's Chromium, which can reach nothing but the cluster, and the test's own machine at the address PEER. */
async function run(test) {
  const rules = "MAP *.test 127.0.0.1, MAP *.localhost 127.0.0.1, MAP localhost 127.0.0.1, MAP * ~NOTFOUND" + (process.env.PEER ? `, EXCLUDE ${process.env.PEER}` : "");
  const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: [`--host-resolver-rules=${rules}`, "--no-proxy-server"] });
  try {
    await test(browser);
  } catch (error) {
    process.exitCode = 1;
    console.error(error);
    for (const page of browser.contexts().flatMap((context) => context.pages()).slice(-2)) {
      console.error(page.url(), page.errors.slice(-3), (await page.innerText("body").catch(String)).slice(0, 3_000));
    }
  } finally {
    await browser.close();
  }
}

module.exports = { MARKUP, act, assert, declared, json, matches, navigate, newPage, newToken, post, run, settled, signIn, slipway, until };
