// Adds to the journey's cluster what every page needs: failures, long names, and markup in every field that a user controls.
const { execFileSync } = require("node:child_process");
const { mkdtempSync, readFileSync, writeFileSync } = require("node:fs");
const { MARKUP, act, assert, json, newToken, post, run, settled, signIn, slipway, until } = require("./harness");

const LONG_NAME = "customer-invoice-exports-eu-west-staging";

/** Applies a pending variable of a project, and goes back to the revision before it. */
async function useProject(page, image) {
  const variables = "x-slipway: {variables: {TONE: {stored: true, default: quiet}}}";
  const service = `{image: "${image}", ports: [8080], stop_grace_period: 0s, environment: {TONE: "\${TONE}"}}`;
  await act(page, "/new/compose", { name: "team", file: `${variables}\nservices: {web: ${service}}` });
  const tone = () => slipway("env get TONE --app team-web");
  slipway("env set TONE=loud --no-wait --app team");
  await settled("team");
  await page.goto("/apps/team/project");
  await page.locator("#pending").getByText("environment TONE").waitFor();
  await act(page, "/apps/team/project/apply");
  assert.equal(tone(), "loud");
  await act(page, "/apps/team/revisions/1/rollback");
  assert.equal(tone(), "quiet");
  await page.goto("/apps/team/project");
  await page.locator("#revision-3").getByText("Rollback to revision 1").waitFor();
  await page.goto("/apps/team/logs");
  await page.getByText("web/web").first().waitFor();
  slipway("project down --volumes --yes --project-name team");
  json("trash").filter((entry) => entry.name.startsWith("team")).forEach((entry) => slipway(`trash purge ${entry.id} --yes`));
  await page.goto("/");
}

run(async (browser) => {
  const page = await signIn(browser, { userAgent: MARKUP });
  const image = process.env.IMAGE;

  await act(page, "/new/image", { name: LONG_NAME, image, env: "A=1\nPORT=80" });
  const preview = (env) => post(page, "/apps/blog/config/preview", { env });
  assert.match((await preview("PORT=80\nA=1")).html, /Left out: PORT/);
  assert.match((await preview("# a comment")).error, /no variables/);
  assert.match((await post(page, "/apps/blog/run", { command: "exit 3" })).html, /status 3/);
  const file = `services:\n  web:\n    image: ${image}\n    ports: [8080]\n    volumes: [files:/files]\nvolumes:\n  files:\n`;
  await act(page, "/new/compose", { name: "shop", file });
  assert.match((await post(page, "/new/compose", { name: "shop", file })).error, /exists already/);
  const compose = Buffer.from(`services: {web: {image: "${image}", environment: [SERVICE_URL_WEB_8080, KEY=$SERVICE_HEX_KEY]}}`).toString("base64");
  writeFileSync(process.env.CATALOG_FILE, JSON.stringify({ notes: { slogan: MARKUP, documentation: "https://example.test/", compose } }));
  slipway(`registry catalog ${process.env.CATALOG_URL}`);
  await page.goto("/new/catalog?words=notes");
  await page.getByRole("button", { name: "Use" }).click();
  await page.getByRole("button", { name: "Show its file" }).click();
  assert.match(await page.locator("[name=file]").inputValue(), /web:1@sha256:/);
  await page.getByRole("button", { name: "Create and deploy" }).click();
  await page.waitForURL("/apps/notes-web/project");
  await page.locator("#service-web").getByText("Running").waitFor();
  await useProject(page, image);
  await act(page, "/new/repository", { name: "linked", url: process.env.GIT_URL });
  await until("the first deployment of the repository", () => json("repo --app linked").state.branch.status === "deployed");
  await act(page, "/apps/linked/processes/web", { memory: "100M", check: "/", port: "8080", command: "exec httpd -f -p $PORT -h /www" });
  await settled("linked");
  assert.match(slipway("process list ports --app linked") + slipway("process list --app linked"), /http:\/[^]*exec httpd/);
  slipway("delete linked --yes");
  const refused = await post(page, "/new/compose", { name: "local", file: "services:\n  web:\n    build: .\n" });
  assert.match(refused.error, /needs files from the project/);
  // 630 KB, which take far more memory once parsed.
  const large = await post(page, "/new/compose", { name: "large", file: `${file}x-data:\n${"- a: b\n".repeat(90000)}` });
  assert.match(large.error, /expands to more than 32 MiB/);
  // The form can be sent again after a failure, because no app is left of it.
  assert((await post(page, "/new/image", { name: "missing", image: `${image}-missing` })).error);
  assert(!slipway("apps").includes("missing"));

  const source = mkdtempSync(`${process.env.HOME}/source-`);
  const git = (...args) => execFileSync("git", ["-c", "user.name=a", "-c", "user.email=a@localhost", ...args], { cwd: source, stdio: "pipe" });
  writeFileSync(`${source}/Dockerfile`, `FROM base:1\nRUN printf '\\033[31m%s\\n' '<img src=x id=injected>' && false\n`);
  git("init", "--initial-branch=main");
  git("add", ".");
  git("commit", "--message", MARKUP);
  execFileSync(process.env.SLIPWAY_BIN, ["remote", "blog"], { cwd: source, stdio: "pipe" });
  assert.throws(() => git("push", "--force", "slipway", "main"), /injected/);

  slipway(["previews", "on", "--seed", MARKUP, "--app", "blog"]);
  assert.throws(() => git("push", "slipway", "main:refs/heads/<img/src=x/id=injected>"), /injected/);
  const connect = ["repo", "connect", process.env.GIT_URL, "--branch", "<img/src=x/id=injected>", "--poll", "1d", "--app", "blog"];
  assert.throws(() => slipway(connect), /the first poll failed/);

  slipway(["meta", "set", `note=${MARKUP}`, "--app", "blog"]);
  slipway(["env", "set", `NOTE=${MARKUP}`, `${"A_VERY_LONG_VARIABLE_NAME_".repeat(4)}X=1`, "--app", "blog"]);
  slipway(["run", "--app", "blog", "--detached", "--", "printf", "\\033]0;title\\007\\033[2J%s\\n", MARKUP]);
  slipway(["task", "set", "cleanup", "--at", "0 3 1 1 *", "--now", "--app", "blog", "--", "sh", "-c", 'echo "$0"; false', MARKUP]);
  slipway(`route add ${LONG_NAME}.customers.example.test --app blog`);
  slipway(["alert", "add", "webhook", "https://hooks.example.test/in", "--app", "meanwhile"]);
  execFileSync("ssh-keygen", ["-q", "-t", "ed25519", "-N", "", "-C", MARKUP, "-f", `${source}/key`]);
  await act(page, "/access/keys/add", { key: readFileSync(`${source}/key.pub`, "utf8"), role: "app-deploy", apps: "blog" });
  slipway("user invite kim-of-the-billing-team@subsidiary.example.test --role app-read --for blog");
  newToken("continuous-integration-of-the-billing-team", "app-deploy", LONG_NAME);
  assert.throws(() => slipway(["deploy", image, "--app", LONG_NAME, "--", "sh", "-c", 'echo "$0"; exit 3', MARKUP]));

  await page.goto("/apps/shop-web/volumes");
  await act(page, await page.locator("form[action$='/snapshot']").getAttribute("action"));
  slipway(`backups setup ${mkdtempSync(`${process.env.HOME}/backups-`)} --drill-every 0`);
  slipway("scale web=1 --wake --app shop-web");
  await act(page, "/new/image", { name: "waiting", image });
  await settled("waiting");
  slipway("deployments set timeout=1h --app waiting");
  slipway("place web disk=ssd --no-wait --app waiting");

  const url = json("route --app blog").map((route) => route.domain).find((domain) => domain.endsWith(".localhost"));
  for (let count = 0; count < 30; count++) {
    execFileSync("curl", ["--silent", "--globoff", "--noproxy", "*", `http://${url}/${count ? "" : "<img/src=x/id=injected>"}`]);
  }
  await Promise.all(["blog", "shop-web", LONG_NAME].map(settled));
  await act(page, "/backups/drill");
  await page.goto("/backups");
  await page.locator("li", { hasText: "Last drill" }).getByText("Complete", { exact: true }).waitFor();
  await until("the failure of the task", () => json("status").conditions.some((one) => one.code === "task_failing"));
});
