// A person's way from an invitation to their removal, with the login of an app, a terminal and a confirmation in between.
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const { mkdtempSync } = require("node:fs");
const { MARKUP, assert, json, navigate, newPage, newToken, run, slipway, until } = require("./harness");
const { faults, inspect } = require("./inspect");

const DASHBOARD = "http://dashboard.slipway.localhost";
const SITE = "http://site.slipway.localhost";
const SIBLING = "http://sibling.slipway.localhost";
const KIM = "kim@example.test";
const COOKIE = "__Host-slipway-login";

/** The variables of a machine that has only the client. */
function machine() {
  const HOME = mkdtempSync(`${process.env.HOME}/laptop-`);
  return { PATH: process.env.PATH, HOME, GIT_SSH_COMMAND: `ssh -F none -i ${HOME}/.ssh/id_ed25519 -o UserKnownHostsFile=${HOME}/.ssh/known_hosts -o StrictHostKeyChecking=yes` };
}

const client = (env, line) => execFileSync(process.env.CLIENT_BIN, line.split(" "), { env, encoding: "utf8", stdio: "pipe" });

/** Runs `slipway login`, has `approve` open the page that it names, and returns all that it printed. */
async function login(env, args, approve) {
  const child = spawn(process.env.CLIENT_BIN, ["login", ...args], { env, stdio: ["ignore", "pipe", "pipe"] });
  const closed = once(child, "close");
  let said = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (said += text));
  try {
    await until("the page of the login", () => child.exitCode !== null || /^ {2}http.*\n/m.test(said));
    assert.equal(child.exitCode, null, said);
    await approve(said.match(/^ {2}(http.*)$/m)[1]);
    assert.equal((await closed)[0], 0, said);
  } finally {
    child.kill();
  }
  return said;
}

/** Gives a page a device for passkeys. Returns the function that replaces it with an empty one. */
async function addAuthenticator(page) {
  const session = await page.context().newCDPSession(page);
  await session.send("WebAuthn.enable");
  const options = { protocol: "ctap2", transport: "internal", hasResidentKey: true, hasUserVerification: true, isUserVerified: true };
  const add = () => session.send("WebAuthn.addVirtualAuthenticator", { options });
  const first = await add();
  return () => session.send("WebAuthn.removeVirtualAuthenticator", first).then(add);
}

const press = (page, name) => page.getByRole("button", { name, exact: true }).last().click();

/** Two commands and one step in a browser. Returns the second command. */
async function join(page, env, invitation) {
  const said = await login(env, [invitation, "--add-key"], async (url) => {
    await page.goto(url);
    await page.getByText(`This invitation is for ${KIM}.`).waitFor();
    await inspect(page, "/sign-in/invitation");
    await press(page, "Create a passkey");
    await page.waitForURL("/account");
  });
  await page.goto(invitation);
  await page.getByText("the invitation was already used").waitFor();
  const push = () => execFileSync("sh", ["-c", said.match(/^next: (git push .*)$/m)[1]], { env, cwd: process.env.SITE_DIR, stdio: "pipe" });
  push();
  assert.match(json("releases --app site")[0].created_by, /kim@example\.test/);
  return push;
}

async function approveAnotherMachine(page, address) {
  const env = machine();
  await login(env, [...address, "--browser"], async (url) => {
    await page.goto(url);
    await inspect(page, "/device");
    await navigate(page, () => page.getByLabel("Code").press("Enter"));
  });
  assert.match(client(env, "whoami"), /kim@example\.test/);
  client(env, "logout");
  assert.equal(json(`user show ${KIM}`).tokens.length, 1);
}

async function replacePasskey(page, changeDevice) {
  await page.goto("/account");
  await inspect(page, "/account#user");
  await changeDevice();
  await press(page, "Add a passkey");
  await inspect(page, "/account#add-passkey", ":popover-open");
  await press(page, "Add");
  await page.locator("#passkeys li").nth(1).waitFor();
  // The first passkey has signed this browser in.
  await page.locator("#passkeys li [aria-haspopup]").first().click();
  await page.locator(":popover-open").getByRole("button", { name: "Remove" }).click();
  await page.waitForURL(/\/sign-in/);
}

const curl = (...args) => execFileSync("curl", ["-s", "--noproxy", "*", "-w", " %{http_code}", ...args], { encoding: "utf8" });

async function passLogin(browser, page) {
  slipway("route update site.slipway.localhost login=on login_exempt=/up --app site");
  assert.match(curl("-H", "Accept: text/html", SITE), / 302$/);
  await page.goto(`${SITE}/a?b=c#part`);
  await page.getByText("Sign in to site.slipway.localhost").waitFor();
  await press(page, "Sign in with a passkey");
  await page.waitForURL(`${SITE}/a?b=c#part`);
  assert.equal(await page.innerText("body"), `user ${KIM} role app-admin cookie -`);

  const token = newToken("probe", "app-read", "site");
  for (const version of ["--http1.1", "--http2-prior-knowledge"]) {
    const forged = [version, "--path-as-is", "-H", "X-Slipway-User: root"];
    for (const path of ["/", "/up/../a", "/up/%2e%2e/a", "/up;/a", "//up"]) assert.match(curl(...forged, SITE + path), / 401$/, path);
    assert.equal(curl(...forged, `${SITE}/up`), "user - role - cookie - 200");
    assert.equal(curl(...forged, "-H", `Authorization: Bearer ${token}`, SITE), "user token probe role app-read cookie - 200");
  }

  // A sibling can neither use the user's cookie, nor plant one, nor get one.
  const { value } = (await page.context().cookies(SITE.replace("http", "https"))).find((cookie) => cookie.name === COOKIE);
  await page.goto(SIBLING);
  assert.equal(await page.innerText("body"), "user - role - cookie -");
  const posted = page.waitForResponse(`${SITE}/`);
  const submit = (action) => document.body.appendChild(Object.assign(document.createElement("form"), { method: "post", action })).submit();
  await navigate(page, () => page.evaluate(submit, SITE));
  assert([401, 403].includes((await posted).status()));
  const stranger = await newPage(browser);
  await stranger.goto(SIBLING);
  await stranger.evaluate(([name, value]) => {
    for (const one of [name, name.toLowerCase(), name.slice(7), `=${name}`, `x=1,${name}`]) document.cookie = `${one}=${value}; Domain=slipway.localhost; Path=/; Secure`;
  }, [COOKIE, value]);
  assert((await stranger.context().cookies(SITE.replace("http", "https"))).length > 0, "the sibling can set no cookie at all, so this proves nothing");
  await stranger.goto(SITE);
  assert(stranger.url().startsWith(`${DASHBOARD}/sign-in`), stranger.url());

  const controllers = json("host ps").filter((job) => job.spec.app_name === "controller").map((job) => job.status.pid);
  controllers.forEach((pid) => process.kill(pid, "SIGSTOP"));
  try {
    assert.match(curl("-b", `${COOKIE}=${value}`, SITE), /^user kim.* 200$/);
  } finally {
    controllers.forEach((pid) => process.kill(pid, "SIGCONT"));
  }
  return () => curl("-b", `${COOKIE}=${value}`, SITE);
}

async function openTerminal(page) {
  await page.setViewportSize({ width: 1280, height: 860 });
  await page.goto(`/apps/site/jobs/${json("ps --app site")[0].uuid.slice(0, 8)}`);
  await navigate(page, () => page.getByRole("link", { name: "Terminal" }).click());
  await page.getByRole("button", { name: "Start a shell" }).press("Enter");
  await page.locator("#keyboard:focus").waitFor();
  await page.keyboard.type("sleep 600\n");
  await page.locator("#screen").getByText("sleep 600").first().waitFor();
  await until("the command", () => slipway(["exec", "--app", "site", "web", "--", "sh", "-c", "cat /proc/[0-9]*/comm"]).includes("sleep"));
  await page.keyboard.press("Control+c");
  await page.keyboard.type('clear; echo "$NOTE"; echo café $((6 * 7))\n');
  await page.locator("#screen").getByText("café 42").waitFor();
  assert((await page.innerText("#screen")).includes(MARKUP));
  await inspect(page, "/terminal");
  await page.keyboard.press("Shift+Tab");
  assert.equal(await page.locator("#keyboard:focus").count(), 0, "the terminal keeps the keyboard");
}

async function admitMore(page) {
  slipway("route proxies --trust 192.0.2.9");
  slipway("route visitors deny=192.0.2.1 --app site");
  const denied = () => json("route visitors --app site").visitors.deny.length;
  await page.goto("/apps/site/domains");
  await page.locator("#visitors").getByRole("button", { name: "Change" }).click();
  await page.getByLabel("Refuse these addresses").fill("");
  await press(page, "Save");
  await page.getByText("This will make site less private").waitFor();
  assert.equal(denied(), 1);
  await press(page, "Continue");
  await until("the change", () => denied() === 0);
}

async function confirm(page, env) {
  client(env, "apps protect site");
  const refusal = await Promise.resolve().then(() => client(env, "apps unprotect site")).then(assert.fail, (error) => error.stderr);
  await page.goto(refusal.match(/http\S*\/confirm\/\w+/)[0]);
  await page.getByText("lift the protection of site").waitFor();
  await inspect(page, "/confirm");
  await navigate(page, () => page.getByRole("button", { name: "Confirm" }).press("Enter"));
  await page.getByText(`Confirmed by user ${KIM}`).waitFor();
  client(env, "apps unprotect site");
}

/** npm's oidc-provider, whose client may use only Basic authentication, and whose ID token has no address. */
async function secondProvider(browser) {
  const { default: Provider } = await import(require.resolve("oidc-provider"));
  const provider = new Provider("http://localhost:3998", {
    clients: [{ client_id: "slipway", client_secret: "only/for+tests", redirect_uris: [json("dashboard oidc").redirect_uri] }],
    claims: { openid: ["sub"], email: ["email", "email_verified"], groups: ["groups"] },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, email: `${sub}@corp.test`, email_verified: sub !== "unverified", groups: [`${sub}s`] }) }),
  });
  const server = provider.listen(3998, "localhost");
  // The provider runs in this process, which must not block while the controller asks it.
  const inBackground = async (line, input) => {
    const child = spawn(process.env.SLIPWAY_BIN, line.split(" "), { stdio: ["pipe", "ignore", "pipe"] });
    let said = "";
    child.stderr.on("data", (text) => (said += text));
    child.stdin.end(input);
    assert.equal((await once(child, "close"))[0], 0, `${line}: ${said}`);
    return said;
  };
  async function enter(name, invitation) {
    const page = await newPage(browser, { baseURL: DASHBOARD });
    await page.goto(invitation ?? "/account");
    await page.getByRole("button", { name: `${invitation ? "Join" : "Sign in"} with localhost` }).click();
    await page.fill("[name=login]", name);
    await page.fill("[name=password]", "any");
    await press(page, "Sign-in");
    await press(page, "Continue");
    await page.waitForURL((url) => url.origin === DASHBOARD);
    return page;
  }
  try {
    await inBackground("dashboard oidc set http://localhost:3998 --client-id slipway --lapse-days 3 --allow *@corp.test=app-read:site", "only/for+tests");
    const page = await enter("operator");
    assert.equal((await page.goto("/apps/sibling")).status(), 404);
    await inBackground("dashboard oidc allow group:operators=app-admin");
    assert.equal((await page.goto("/apps/sibling")).status(), 200);
    await page.goto(SITE);
    assert.match(await page.innerText("body"), /^user operator@corp\.test role app-admin/);
    const invitation = json("user invite boss@corp.test --role cluster-admin").url;
    await (await enter("boss")).getByText("is not linked").waitFor();
    await (await enter("boss", invitation)).waitForURL("/account");
    assert.equal(json("user show boss@corp.test").provider, "http://localhost:3998");
    await (await enter("unverified")).getByText("verified").first().waitFor();
    assert.match(await inBackground("dashboard oidc set http://localhost:3998 --client-id slipway", "another"), /earlier settings had --lapse-days,/);
  } finally {
    server.close();
    server.closeAllConnections();
  }
}

run(async (browser) => {
  slipway(["env", "set", `NOTE=${MARKUP}`, "--app", "site"]);
  const [page, env] = [await newPage(browser, { baseURL: DASHBOARD }), machine()];
  const changeDevice = await addAuthenticator(page);
  const push = await join(page, env, json(`user invite ${KIM} --role app-admin --for site`).url);
  const { address, pin } = json("token create address --role app-read");
  await approveAnotherMachine(page, [address, "--pin", pin]);
  await replacePasskey(page, changeDevice);
  const visit = await passLogin(browser, page);
  await admitMore(page);
  await confirm(page, env);
  await openTerminal(page);

  const start = Date.now();
  slipway(`user remove ${KIM} --yes`);
  await until("the end of the login", () => visit().endsWith("401"));
  await page.locator("#terminal-state").getByText("Closed").waitFor();
  const took = Date.now() - start;
  assert.throws(() => client(env, "apps"));
  assert.throws(push, /denied/);

  await secondProvider(browser);
  assert.deepEqual(faults, []);
  console.log(`the terminal and the login ended ${took} ms after the removal began`);
});
