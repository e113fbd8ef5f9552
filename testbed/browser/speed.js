// Measures the dashboard in a crowded cluster; `cargo xtask testbed dashboard` starts it. It prints figures and asserts no time.
const { readFileSync, readdirSync } = require("node:fs");
const http = require("node:http");
const { setTimeout: pause } = require("node:timers/promises");
const { act, assert, declared, json, run, signIn, slipway, until } = require("./harness");

const REQUESTS = 200;
const CHANGES = 50;
const FLOOD_MS = 15_000;

const percentile = (values, share) => values.toSorted((a, b) => a - b)[Math.floor((values.length - 1) * share)];
const spread = (times) => `median ${percentile(times, 0.5).toFixed(1)} ms, p99 ${percentile(times, 0.99).toFixed(1)} ms, slowest ${percentile(times, 1).toFixed(1)} ms`;

/** The dashboard's own memory, and its share of the binary's pages, in MB. */
function memory() {
  const isDashboard = (pid) => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, "utf8").endsWith("slipway\0slipway-dashboard\0");
    } catch {
      return false;
    }
  };
  const pid = readdirSync("/proc").filter(isDashboard).sort((a, b) => a - b).at(-1);
  const text = readFileSync(`/proc/${pid}/smaps_rollup`, "utf8");
  return ["Rss", "Pss", "Anonymous"].map((name) => `${name} ${(text.match(`\n${name}: +(\\d+)`)[1] * 0.001024).toFixed(1)} MB`).join(", ");
}

async function pages(page) {
  const cookie = (await page.context().cookies()).map(({ name, value }) => `${name}=${value}`).join("; ");
  const headers = { host: new URL(page.origin).host, cookie, "accept-encoding": "gzip" };
  const agent = new http.Agent({ keepAlive: true });
  const get = (path) => new Promise((resolve, reject) => {
    const start = performance.now();
    http.get({ host: "127.0.0.1", path, headers, agent }, async (response) => {
      const bytes = Buffer.concat(await response.toArray()).length;
      resolve({ status: response.statusCode, bytes, ms: performance.now() - start });
    }).on("error", reject);
  });
  let assets = 0;
  for (const path of await page.locator("link, script").evaluateAll((all) => all.map((one) => new URL(one.href ?? one.src).pathname))) {
    assets += (await get(path)).bytes;
  }
  await page.goto("/apps/real/databases");
  const values = { job: "worker", release: "v2", build: json("builds --app real")[0].id, resource: await page.innerText("#databases .name"), host: "crowd1" };
  await page.goto("about:blank");
  const apps = Number(process.env.APPS);
  for (const pattern of [...declared("pages.rs"), "/?search=crowd-9", "/?offset=500"]) {
    const results = [];
    for (let count = 0; count < REQUESTS; count++) {
      const app = /:build|:resource/.test(pattern) ? "real" : `crowd-${(count * 37) % apps}`;
      results.push(await get(pattern.replace(/:(\w+)/g, (_, name) => values[name] ?? app)));
      assert.equal(results.at(-1).status, 200, pattern);
    }
    const weight = (assets + Math.max(...results.map((one) => one.bytes))) / 1_000;
    console.log(`${pattern.padEnd(32)} ${spread(results.map((one) => one.ms))}; ${weight.toFixed(1)} KB with assets`);
  }
  agent.destroy();
}

/** The time from sending a change in one tab until another shows it. */
async function changes(page) {
  const watcher = await page.context().newPage();
  await page.goto("/new");
  for (const [path, selector] of [["/", "#app-crowd-0"], ["/apps/crowd-0", "#process-worker"]]) {
    await watcher.goto(path);
    const times = [];
    for (let count = 0; count < CHANGES; count++) {
      const jobs = 11 + (count % 2);
      const shown = watcher.waitForFunction(([selector, text]) => document.querySelector(selector).textContent.includes(text), [selector, `of ${jobs} `]);
      const start = performance.now();
      await act(page, "/apps/crowd-0/scale/worker", { count: jobs });
      await shown;
      times.push(performance.now() - start);
      await pause((count * 53) % 400);
    }
    console.log(`a change shows on ${path}: ${spread(times)}`);
  }
  await watcher.close();
}

async function flood(page) {
  await page.goto("/apps/real/logs");
  const script = "i=0; while :; do seq $i $((i + 1199)) | sed 's/$/ GET \\/orders 200 a line of the usual length for a web app/'; i=$((i + 1200)); sleep 0.1; done";
  const job = slipway(["run", "--app", "real", "--detached", "--", "sh", "-c", script]);
  await page.locator("#log").getByText("usual length").first().waitFor();
  const { gaps, lines } = await page.evaluate(async (duration) => {
    const newest = () => Number(document.getElementById("log").lastElementChild.textContent.match(/(\d+) GET/)[1]);
    const first = newest();
    const gaps = [];
    for (let last = performance.now(), end = last + duration; last < end; last = performance.now()) {
      await new Promise(requestAnimationFrame);
      gaps.push(performance.now() - last);
    }
    return { gaps, lines: newest() - first };
  }, FLOOD_MS);
  console.log(`${Math.round((lines * 1_000) / FLOOD_MS)} log lines a second; between frames: ${spread(gaps)}`);
  slipway(`kill ${job} --app real`);
}

run(async (browser) => {
  console.log(`memory before the first request: ${memory()}`);
  const page = await signIn(browser);
  await until("the crowd", () => page.locator("#app-crowd-0").count());
  await pages(page);
  await changes(page);
  await flood(page);
  await page.close();
  await pause(10_000);
  console.log(`memory after all this: ${memory()}`);
});
