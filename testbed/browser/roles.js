// Tries every page and every action under each role, for the user's own app and for another one.
const { execFileSync } = require("node:child_process");
const { readFileSync, renameSync } = require("node:fs");
const { act, assert, declared, json, matches, newToken, post, run, settled, signIn, slipway, until } = require("./harness");

const ROLES = ["app-read", "app-preview", "app-deploy", "app-admin", "cluster-admin"];
const [READ, , DEPLOY, ADMIN, CLUSTER] = ROLES.keys();

/** The pages that need more than app-read. The tokens below cluster-admin are for one app, so they cannot create another. */
const PAGES = {
  "/apps/:app/run": DEPLOY, "/apps/:app/jobs/:job/terminal": DEPLOY, "/alerts": ADMIN, "/access": ADMIN, "/audit": ADMIN, "/people": ADMIN,
  "/new": CLUSTER, "/new/catalog": CLUSTER, "/hosts": CLUSTER, "/hosts/:host": CLUSTER, "/backups": CLUSTER, "/people/:user": CLUSTER, "/github": CLUSTER,
};

/** The actions that need a person or another site, and that no token can do. people.js and github.js do them. */
const NEED_MORE = ["/account/passkeys/start", "/account/passkeys/add", "/account/passkeys/:passkey/remove", "/device/approve", "/confirm/:confirmation/approve", "/github/create", "/github/remove"];

const BLOG = "/apps/blog";
const first = (list) => json(list)[0];

/**
 * Each action with the role that it needs, its fields, and the message with which it may fail for that role. A function gives the
 * row when its turn comes, since earlier actions create its object.
 */
function actions(root, database) {
  const image = process.env.IMAGE;
  const url = process.env.GIT_URL;
  const key = `${process.env.HOME}/role-key`;
  execFileSync("ssh-keygen", ["-q", "-t", "ed25519", "-N", "", "-C", "role-key", "-f", key]);
  const target = async (page, selector) => {
    await root.goto(page);
    return root.locator(`${selector} form`).last().getAttribute("action");
  };
  const variable = { name: "ROLE", value: "1" };
  return [
    ["/new/empty", CLUSTER, { name: "empty" }],
    ["/new/git", CLUSTER, { name: "blog", url }, /is taken/],
    ["/new/repository", CLUSTER, { name: "blog", url }, /is taken/],
    ["/new/template", CLUSTER, { name: "mine", template: "notes" }],
    ["/new/image", CLUSTER, { name: "blog", image }, /is taken/],
    ["/new/compose", CLUSTER, { name: "composed", file: `services: {web: {image: "${image}"}}` }],
    [`${BLOG}/scale/web`, DEPLOY, { count: "1" }],
    [`${BLOG}/processes/web`, DEPLOY, { memory: "200M" }],
    [`${BLOG}/restart`, DEPLOY],
    () => [`${BLOG}/deployments/${first("deployments --app blog").id}/pause`, DEPLOY, {}, /complete|ended|not running/],
    () => [`${BLOG}/jobs/${json("ps --app blog").find((job) => job.type === "web").uuid.slice(0, 8)}/stop`, DEPLOY],
    [`${BLOG}/config/preview`, DEPLOY, variable],
    async () => {
      const { html } = await act(root, `${BLOG}/config/preview`, variable);
      return [`${BLOG}/config/apply`, DEPLOY, { ...variable, base: html.match(/name="base" value="([^"]*)"/)[1] }];
    },
    [`${BLOG}/config/reveal`, DEPLOY, variable],
    [`${BLOG}/config/unset`, DEPLOY, { ...variable, confirm: "ROLE" }],
    [`${BLOG}/tasks/report/run`, DEPLOY],
    [`${BLOG}/run`, DEPLOY, { command: "true" }],
    [`${BLOG}/domains/add`, ADMIN, { domain: "role.example.test" }],
    async () => [(await target(`${BLOG}/domains`, "li:has-text('role.example.test')")).replace(/remove$/, "login"), ADMIN, { login: "on", exempt: "/up" }],
    async () => [await target(`${BLOG}/domains`, "li:has-text('role.example.test')"), ADMIN, { confirm: "role.example.test" }],
    [`${BLOG}/maintenance/on`, ADMIN],
    [`${BLOG}/databases/add`, ADMIN, { provider: "postgres", plan: "none" }, /plan/],
    [`${BLOG}/databases/${database}/report/slow`, ADMIN],
    [`${BLOG}/databases/${database}/backup`, DEPLOY],
    [`${BLOG}/databases/${database}/restore`, ADMIN, { confirm: database, time: "2001-01-01T00:00:00Z" }, /no backup from before/],
    async () => {
      assert.match((await act(root, `${BLOG}/releases/v1/rollback`)).html, /no working DATABASE/);
      return [`${BLOG}/releases/v1/rollback`, DEPLOY, { anyway: "1" }];
    },
    [`${BLOG}/databases/${database}/remove`, ADMIN, { confirm: database }],
    async () => {
      await until("the removal", () => json("resource --app blog").length === 0);
      await settled("blog");
      slipway("volume create files --app blog");
      return [`${BLOG}/volumes/files/snapshot`, DEPLOY];
    },
    [`${BLOG}/volumes/files/delete`, ADMIN, { confirm: "files" }],
    [`${BLOG}/deploy/git`, DEPLOY, { url }],
    () => [`${BLOG}/builds/${first("builds --app blog").id}/cancel`, DEPLOY, {}, /ended|not running/],
    [`${BLOG}/rebuild`, DEPLOY],
    [`${BLOG}/previews/on`, ADMIN, { max: "3", idle: "5m", password: "on" }],
    () => {
      const { name } = json("previews --app blog").previews[0];
      return [`${BLOG}/previews/${name}/end`, DEPLOY, { confirm: name }];
    },
    [`${BLOG}/previews/off`, ADMIN, { confirm: "blog" }],
    [`${BLOG}/repository/connect`, ADMIN, { url, branch: "missing" }],
    [`${BLOG}/repository/secret`, ADMIN],
    [`${BLOG}/repository/webhook`, ADMIN, {}, /needs its kind and a token/],
    [`${BLOG}/repository/sync`, DEPLOY],
    [`${BLOG}/repository/pause`, DEPLOY],
    [`${BLOG}/repository/resume`, DEPLOY],
    [`${BLOG}/repository/approve`, DEPLOY, { number: "1", commit: "0".repeat(40) }, /not found/],
    [`${BLOG}/repository/disconnect`, ADMIN, { confirm: "blog" }],
    // These tokens cannot read another app, so root makes the promotion.
    () => {
      slipway("create source --no-remote");
      slipway(`deploy ${image} --app source`);
      return [`${BLOG}/promote/compare`, DEPLOY, { from: "source" }, /not found/];
    },
    async () => {
      const { html } = await act(root, `${BLOG}/promote/compare`, { from: "source" });
      const fields = { from: "source", release: html.match(/name="release" value="([^"]*)"/)[1] };
      await act(root, `${BLOG}/promote/apply`, fields);
      await settled("blog");
      return [`${BLOG}/promote/apply`, DEPLOY, fields, /not found/];
    },
    [`${BLOG}/deploy/image`, DEPLOY, { image }],
    ["/hosts/invite", CLUSTER],
    ["/hosts/host1/drain", CLUSTER, { confirm: "host1" }, /only host|no other host/],
    ["/hosts/host1/undrain", CLUSTER],
    ["/backups/create", CLUSTER],
    ["/alerts/add", ADMIN, { kind: "slack", url: "https://role.example.test/in", app: "blog" }],
    async () => [(await target("/alerts", "li:has-text('role.example.test')")).replace(/remove$/, "test"), ADMIN],
    async () => {
      const path = await target("/alerts", "li:has-text('role.example.test')");
      return [path, ADMIN, { confirm: path.split("/")[2] }];
    },
    ["/people/invite", CLUSTER, { name: "lee", role: "app-read", apps: "shop-web" }],
    ["/people/lee/grant", ADMIN, { role: "app-deploy", apps: "blog" }],
    ["/people/lee/revoke", ADMIN, { apps: "blog" }],
    ["/people/lee/remove", CLUSTER, { confirm: "lee" }],
    ["/access/tokens/add", READ, { name: "role-token", role: "app-read", apps: "blog" }],
    async () => [await target("/access", "li:has-text('role-token')"), READ, { confirm: "role-token" }],
    ["/access/keys/add", READ, { key: readFileSync(`${key}.pub`, "utf8"), role: "app-read", apps: "blog" }],
    async () => [await target("/access", "li:has-text('role-key')"), READ, { confirm: "role-key" }],
    () => [`/sessions/${json("dashboard sessions").find((one) => one.client.includes("<img")).id}/revoke`, CLUSTER],
    [`${BLOG}/protection/on`, ADMIN],
    () => {
      slipway("apps unprotect blog");
      return [`${BLOG}/delete`, ADMIN, { confirm: "blog" }];
    },
  ];
}

/** Gets a page. Returns its status, the targets of its forms, and its links. */
function get(page, path) {
  return page.evaluate(async (path) => {
    const response = await fetch(path);
    const html = await response.text();
    const all = (pattern) => [...html.replaceAll("&#x2f;", "/").matchAll(pattern)].map((match) => match[1]);
    return { status: response.status, html, forms: all(/method="post" action="([^"]*)"/g), links: all(/<a [^>]*href="(\/[^"]*)"/g) };
  }, path);
}

/** The number of changes that the users of these pages have made. */
const changes = (pages) => json("audit --lines 5000").filter((entry) => !entry.refused && pages.some((page) => page.user === entry.by)).length;

/** The actions on work in progress, which has ended by their turn in the table. */
async function interruptWork(page) {
  slipway("rollback --app blog --settle 10m --no-wait");
  const deployment = () => first("deployments --app blog");
  const path = `${BLOG}/deployments/${deployment().id}`;
  await act(page, `${path}/pause`);
  await until("the pause", () => deployment().progress.paused_by.includes("tester"));
  await act(page, `${path}/resume`);
  await until("the end of the pause", () => !deployment().progress.paused_by);
  await act(page, `${path}/abort`);
  await until("the abort", () => deployment().status === "failed");

  renameSync(process.env.GATE_FILE, `${process.env.GATE_FILE}.closed`);
  const { go } = await act(page, `${BLOG}/deploy/git`, { url: `${process.env.GIT_URL}#uncached` });
  await act(page, `${go}/cancel`);
  await until("the cancellation", () => /cancel/.test(JSON.stringify(first("builds --app blog"))));
  renameSync(`${process.env.GATE_FILE}.closed`, process.env.GATE_FILE);
}

run(async (browser) => {
  const root = await signIn(browser);
  const owners = [];
  const others = [];
  for (const role of ROLES) {
    const isScoped = role !== "cluster-admin";
    owners.push(await signIn(browser, { token: newToken(`tester-${role}`, role, isScoped && "blog") }));
    if (isScoped) others.push(await signIn(browser, { token: newToken(`tester-other-${role}`, role, "shop-web") }));
  }
  // A page without an event stream, which no action reloads.
  for (const page of [...owners, ...others]) {
    await page.goto("/no-page");
    page.user = await page.innerText(".account");
  }

  const database = (await get(root, `${BLOG}/databases`)).links.find((link) => /\/databases\/./.test(link)).split("/").pop();
  const values = { app: "blog", job: "web", release: "v1", build: first("builds --app blog").id, resource: database, host: "host1", user: first("user").name };
  const needOfPage = (path) => PAGES[Object.keys(PAGES).find((pattern) => matches(pattern, path))] ?? READ;
  const offered = [];
  for (const pattern of declared("pages.rs").filter((pattern) => !pattern.startsWith("/confirm/"))) {
    const path = pattern.replace(/:(\w+)/g, (_, name) => values[name]);
    for (const [role, page] of owners.entries()) {
      const { status, forms, links, html } = await get(page, path);
      assert.equal(status, role >= needOfPage(path) ? 200 : 403, `${path} as ${ROLES[role]}`);
      assert.deepEqual(links.filter((link) => needOfPage(link) > role), [], `links of ${path} as ${ROLES[role]}`);
      assert(role === CLUSTER || !html.includes("shop-web"), `${path} shows another app to ${ROLES[role]}`);
      assert(!/indeed|postgres:\/\//.test(html.replaceAll("&#x2f;", "/")), `${path} has the value of a variable`);
      offered.push(...forms.map((form) => [form, role]));
    }
    for (const page of path.startsWith(BLOG) ? others : []) assert.equal((await get(page, path)).status, 404, `${path} of another app`);
  }

  await interruptWork(owners[DEPLOY]);
  const left = new Set(declared("actions.rs"));
  let tries = 0;
  for (const row of actions(root, database)) {
    await until("the builds", () => json("builds --app blog").every((build) => build.status !== "running"));
    await settled("blog");
    const [path, need, fields = {}, allowedError] = typeof row === "function" ? await row() : row;
    const pattern = [...left].find((pattern) => matches(pattern, path));
    left.delete(pattern);
    const tooLow = offered.filter(([form, role]) => matches(pattern, form) && role < need && !form.startsWith("/sessions/"));
    assert.deepEqual(tooLow, [], `${pattern} is offered to a role that may not use it`);

    const refused = [...owners.slice(0, need), ...others];
    const before = [changes(refused), changes([owners[need]])];
    for (const page of refused) {
      const { status, error } = await post(page, path, fields);
      assert([403, 404].includes(status), `${path} as ${page.user}: ${status} ${error}`);
      tries++;
    }
    if (fields.confirm) assert.equal((await post(owners[need], path, { ...fields, confirm: "other" })).status, 400, `${path} without its name`);
    assert.equal(changes(refused), before[0], `a refused ${path} changed something`);

    const { error } = await post(owners[need], path, fields);
    assert(!error || allowedError?.test(error), `${path} as ${ROLES[need]}: ${error}`);
    if (!error && !/\/(preview|secret|template)$/.test(path)) assert(changes([owners[need]]) > before[1], `${path} is not in the audit log`);
    for (const page of owners.slice(need + 1)) {
      // The work is done, so it may conflict or find no object.
      const { status, error } = await post(page, path, fields);
      assert(![401, 403, 500].includes(status), `${path} as ${page.user}: ${status} ${error}`);
    }
    tries += ROLES.length - need;
  }
  assert.deepEqual([...left].sort(), [...NEED_MORE].sort(), "these actions are not tested");
  for (const path of NEED_MORE) {
    for (const page of owners) assert((await post(page, path.replaceAll(":", ""), { code: "ABCD-EFGH-2345" })).error, `${path} as ${page.user}`);
  }
  console.log(`${tries} tries of ${declared("actions.rs").length} actions`);
});
