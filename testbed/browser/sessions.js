// Sessions over HTTPS, where apps are on sibling subdomains: what a page of an app can do, and how sessions end.
const { execFileSync } = require("node:child_process");
const { act, assert, json, newPage, newToken, post, run, signIn, slipway } = require("./harness");

const DASHBOARD = "https://dashboard.apps.test";
const TENANT = "https://shop-web.apps.test";
const COOKIE = "__Host-slipway-session";

const hasApp = (name) => json("apps").some((app) => app.name === name);
const user = (page) => page.goto(`${DASHBOARD}/no-page`).then(() => (page.url().includes("/sign-in") ? undefined : page.innerText(".account")));

async function tenantCannotActAsUser(victim) {
  const csrf = await victim.locator("[name=csrf]").first().inputValue();
  const page = await victim.context().newPage();
  await page.goto(TENANT);
  assert.equal(await page.evaluate(() => document.cookie), "");
  const read = (url) => fetch(url, { credentials: "include" }).then((response) => response.text(), () => "blocked");
  assert.equal(await page.evaluate(read, `${DASHBOARD}/`), "blocked");
  await page.evaluate((url) => {
    const frame = Object.assign(document.createElement("iframe"), { src: url });
    return new Promise((resolve) => document.body.append(Object.assign(frame, { onload: () => resolve() })));
  }, DASHBOARD);
  assert.equal(await page.frames()[1].locator(".account").count(), 0, "the dashboard is shown in a frame");

  // Even with the CSRF token, and although the browser sends the cookie.
  await page.evaluate(([url, csrf]) => {
    const options = { method: "POST", mode: "no-cors", credentials: "include", body: new URLSearchParams({ name: "forged", csrf }) };
    return fetch(url, options).catch(() => {});
  }, [`${DASHBOARD}/new/empty`, csrf]);
  const response = await submitFrom(page, "/new/empty", { name: "forged", csrf });
  assert((await response.request().allHeaders()).cookie.includes(COOKIE));
  assert.equal(response.status(), 403);
  assert.equal((await post(victim, "/new/empty", { name: "forged", csrf: "guess" })).status, 403);
  assert(!hasApp("forged"));
  await act(victim, "/new/empty", { name: "forged" });
  assert(hasApp("forged"));
  await page.close();
}

/** Submits a form to the dashboard from a page of the app. */
async function submitFrom(page, path, fields) {
  await page.goto(TENANT);
  const response = page.waitForResponse(DASHBOARD + path);
  await page.evaluate(([action, fields]) => {
    const form = Object.assign(document.createElement("form"), { method: "post", action });
    for (const [name, value] of Object.entries(fields)) form.append(Object.assign(document.createElement("input"), { name, value }));
    document.body.appendChild(form).submit();
  }, [DASHBOARD + path, fields]);
  await page.waitForURL(DASHBOARD + path);
  return response;
}

async function tenantCannotPlantSession(browser) {
  const token = newToken("attacker", "app-read", "shop-web");
  const attacker = await signIn(browser, { token });
  const secret = (await attacker.context().cookies()).find((cookie) => cookie.name === COOKIE).value;
  const csrf = await attacker.goto("/sign-in").then(() => attacker.locator("[name=csrf]").first().inputValue());
  const page = await newPage(browser);
  await page.goto(TENANT);
  await page.evaluate(([name, secret]) => {
    const names = [name, name.toLowerCase(), name.slice("__Host-".length), `=${name}`, `\u2000${name}`, `x=1,${name}`, name.replace("H", "%48")];
    for (const name of names) document.cookie = `${name}=${secret}; Domain=apps.test; Path=/; Secure`;
  }, [COOKIE, secret]);
  assert((await page.context().cookies(DASHBOARD)).length > 0, "the app can set no cookie at all, so this proves nothing");
  assert.equal(await user(page), undefined);

  assert.equal((await submitFrom(page, "/sign-in/token", { token, csrf })).status(), 403);
  for (const from of [TENANT, "http://shop-web.slipway.localhost"]) {
    await page.goto(from);
    await page.evaluate((url) => location.assign(url), json("dashboard").url);
    await page.getByText("cannot be opened from another page").waitFor();
  }
  assert.equal((await page.goto(`${DASHBOARD}/sign-in/oidc?code=a&state=b`)).status(), 403);
  assert.equal(await user(page), undefined);

  // The planted cookies do not lock the user out either.
  await page.goto(json("dashboard").url);
  await page.getByRole("button", { name: "Continue" }).click();
  await page.waitForURL(`${DASHBOARD}/`);
}

async function sessionsEnd(browser) {
  const token = newToken("leaving", "app-read");
  for (const end of [(session) => slipway(`dashboard revoke ${session.id}`), () => slipway("token remove leaving")]) {
    const page = await signIn(browser, { token });
    end(json("dashboard sessions").find((session) => session.name.includes("leaving")));
    await page.getByText("Your session has expired or was revoked").waitFor();
  }
}

async function signInIsThrottled(browser) {
  const page = await newPage(browser);
  await page.goto(`${DASHBOARD}/sign-in`);
  const statuses = [];
  while (statuses.length < 30 && statuses.at(-1) !== 429) statuses.push((await post(page, "/sign-in/token", { token: "slipway_wrong" })).status);
  assert.deepEqual([statuses[0], statuses.at(-1)], [401, 429]);
}

function plainHttpIsRefused() {
  const head = execFileSync("curl", ["-si", "--noproxy", "*", "-H", "Host: dashboard.apps.test", "-H", "X-Forwarded-Proto: https", "http://127.0.0.1/sign-in"]);
  assert.match(String(head), /^HTTP\/1.1 (30\d|403)/);
  assert.doesNotMatch(String(head), /set-cookie|<form/i);
}

async function openIdConnect(browser) {
  const { GITEA_URL: issuer, GITEA_PASSWORD: password } = process.env;
  async function gitea(method, path, body) {
    const headers = { Authorization: `Basic ${btoa(`owner:${password}`)}`, "Content-Type": "application/json" };
    const response = await fetch(`${issuer}/api/v1${path}`, { method, headers, body: JSON.stringify(body) });
    assert(response.ok, `${path}: ${response.status}`);
    return response.status === 204 ? undefined : response.json();
  }
  for (const username of ["operator", "reader", "outsider"]) {
    await gitea("POST", "/admin/users", { username, password, email: `${username}@example.test`, must_change_password: false });
  }
  await gitea("POST", "/orgs", { username: "company", visibility: "public" });
  const team = await gitea("POST", "/orgs/company/teams", { name: "ops", permission: "read", units: ["repo.code"] });
  await gitea("PUT", `/teams/${team.id}/members/operator`);
  const registration = { name: "Slipway", confidential_client: true, skip_secondary_authorization: true, redirect_uris: [json("dashboard oidc").redirect_uri] };
  const client = await gitea("POST", "/user/applications/oauth2", registration);
  const rules = "--allow group:company:ops=cluster-admin --allow reader@example.test=app-read:shop-web";
  slipway(`dashboard oidc set ${issuer} --client-id ${client.client_id} ${rules}`, client.client_secret);

  async function enter(name) {
    const page = await newPage(browser, { baseURL: DASHBOARD });
    await page.goto("/sessions");
    await page.getByRole("button", { name: "Sign in with localhost" }).click();
    await page.fill("[name=user_name]", name);
    await page.fill("[name=password]", password);
    await page.keyboard.press("Enter");
    await page.waitForURL((url) => !url.pathname.startsWith("/user/login"));
    if (page.url().startsWith(issuer)) await page.click("#authorize-app");
    await page.waitForURL((url) => url.origin === DASHBOARD);
    return page;
  }
  const operator = await enter("operator");
  assert.equal(operator.url(), `${DASHBOARD}/sessions`);
  await act(operator, "/new/empty", { name: "by-operator" });
  assert.match(json("audit --app by-operator").at(-1).by, /operator@example\.test/);
  await operator.goto("/access");
  await operator.getByText("group:company:ops").waitFor();
  const reader = await enter("reader");
  assert.equal((await reader.goto("/apps/shop-web")).status(), 200);
  assert.equal((await post(reader, "/apps/shop-web/restart")).status, 403);
  assert.equal((await reader.goto("/apps/by-operator")).status(), 404);
  await (await enter("outsider")).getByText("has no role in this cluster").waitFor();
  slipway("dashboard oidc off");
  await operator.waitForURL(/\/sign-in/);
}

run(async (browser) => {
  const victim = await signIn(browser);
  assert.equal(victim.origin, DASHBOARD);
  await tenantCannotActAsUser(victim);
  await tenantCannotPlantSession(browser);
  await sessionsEnd(browser);
  plainHttpIsRefused();
  await openIdConnect(browser);
  await signInIsThrottled(browser);
});
