//! A coding agent or a contractor with the role `app-preview`: through `slipway mcp` with the official clients, and through git.

use testbed::cluster::{COMMON_LAYERS, Options};
use testbed::scenario::previews::{get, list};
use testbed::{App, Cluster, shell};

/// It logs its secret, as careless apps do.
const SERVER: &str = r#"import http.server, os
print("the key is", os.environ.get("KEY"), flush=True)
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"production")
http.server.HTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"#;

/// Lists the tools and calls one, with the SDK for TypeScript, which speaks 2025-11-25.
const NODE_CLIENT: &str = r#"
const { Client } = require("@modelcontextprotocol/sdk/client/index.js");
const { StdioClientTransport } = require("@modelcontextprotocol/sdk/client/stdio.js");
const client = new Client({ name: "test", version: "1" });
client.connect(new StdioClientTransport({ command: process.env.CLIENT, args: ["mcp"], env: process.env })).then(async () => {
  console.log((await client.listTools()).tools.length, "tools", (await client.callTool(JSON.parse(process.argv[1]))).content[0].text);
  await client.close();
});"#;

#[test]
fn cluster_lets_an_agent_fix_a_preview_and_nothing_in_production() {
    let Some(python) = testkit::python("python") else { return };
    let cluster = Cluster::start(Options { is_open: true, ..Options::default() });
    cluster.load_layers(&COMMON_LAYERS);
    let app = App::from_files(
        &cluster,
        "site",
        &[("server.py", SERVER), ("requirements.txt", ""), ("Procfile", "web: python3 server.py\n")],
    );
    let slipway = |line: &str| app.slipway_here(&Vec::from_iter(line.split(' '))).ok();
    app.deploy(&[]);
    slipway("env set KEY=planted-in-production");
    slipway("previews on --login");
    let login = cluster.login(&["agent", "--role", "app-preview", "--for", "site"]);
    // A token passes a login without TLS only on its own machine.
    let own_machine = format!("127.0.0.1:{}", api::paths::PORT);
    let as_agent = |address: &str, program: &std::path::Path, args: &[&str]| {
        let mut command = cluster.command(program);
        command.args(args).current_dir(&app.dir).envs(login.clone()).env("CLIENT", shell::client_binary());
        command.env(login[0].0, address);
        shell::run(command.env("NODE_PATH", testkit::cached("node/node_modules")))
    };

    let script = shell::root().join("testbed/tests/it/agent.py");
    testbed::say(&as_agent(&own_machine, &python, &[script.to_str().unwrap()]).ok());
    let listed = as_agent(&own_machine, "node".as_ref(), &["-e", NODE_CLIENT, r#"{"name": "apps"}"#]).ok();
    assert!(listed.starts_with("17 tools token agent"), "{listed}");

    // The same role over git.
    let url = format!("http://agent:{}@git.slipway.localhost/site.git", login[2].1);
    app.change(&[]);
    for refspec in ["HEAD:main", "+HEAD:main", "HEAD:refs/heads/master", "HEAD:refs/tags/v1", ":main"] {
        let _ = app.git(&["push", &url, refspec]).failed();
    }
    let audit = slipway("audit --app site");
    assert!(
        audit.lines().any(|line| line.contains("token agent") && line.contains("refused") && line.contains("push")),
        "{audit}"
    );
    let _ = app.git(&["push", &url, "HEAD:refs/heads/pushed"]).ok();
    let preview = list(&cluster, "site").remove(0).name;
    assert_eq!(get(&cluster, preview.as_str(), "/").status, 401);
    let call = serde_json::json!({ "name": "get_page", "arguments": { "app": preview } }).to_string();
    let over_network = cluster.address(api::paths::PORT).to_string();
    let refusal = as_agent(&over_network, "node".as_ref(), &["-e", NODE_CLIENT, &call]).ok();
    assert!(refusal.contains("the token would cross the network in clear text"), "{refusal}");
    assert_eq!(get(&cluster, "site", "/").body, "production");
    assert_ne!(app.clone_back(), app.git(&["rev-parse", "HEAD"]).ok());
    app.deploy(&[]);
    assert_eq!(get(&cluster, "site", "/").body, "fixed");
}

/// Deploys a preview with the SDK's default options, which end a call after 60 seconds.
const PATIENT_CLIENT: &str = r#"
const { Client } = require("@modelcontextprotocol/sdk/client/index.js");
const { StdioClientTransport } = require("@modelcontextprotocol/sdk/client/stdio.js");
const client = new Client({ name: "test", version: "1" });
const call = async (name, args) => {
  const start = Date.now();
  const result = await client.callTool({ name, arguments: args });
  console.log(name, "took", Date.now() - start, "ms:", result.content[0].text);
  if (result.isError) process.exit(1);
  return result.content[0].text;
};
client.connect(new StdioClientTransport({ command: process.env.CLIENT, args: ["mcp"], env: process.env })).then(async () => {
  let text = await call("deploy_preview", { branch: "slow" });
  const app = text.match(/the app ([\w-]+)/)[1];
  for (let id; (id = text.match(/Call wait with id (\d+)/)); ) text = await call("wait", { id: Number(id[1]) });
  await call("run", { app, command: "grep -c ' /data ' /proc/mounts", volume: "files:/data" });
  await client.close();
});"#;

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_lets_an_agent_deploy_a_build_of_three_minutes() {
    let cluster = Cluster::start(Options { is_open: true, ..Options::default() });
    cluster.load_layers(&COMMON_LAYERS);
    let layout = cluster.path("box");
    testbed::images::write_layout(&layout, &[testbed::images::busybox()], &serde_json::json!({}));
    let _ = cluster.slipway(&["image", "import", layout.to_str().unwrap(), "--name", "box:1", "--shared"]).ok();
    let file = |step: &str| format!("FROM box:1\nRUN {step} >/index.html\nCMD httpd -f -p $PORT -h /\n");
    let app = App::from_files(&cluster, "site", &[("Dockerfile", &file("echo quick"))]);
    app.deploy(&[]);
    let _ = app.slipway_here(&["previews", "on"]).ok();
    app.change(&[("Dockerfile", &file("sleep 180; echo slow"))]);
    let mut agent = cluster.command("node".as_ref());
    agent.args(["-e", PATIENT_CLIENT]).current_dir(&app.dir).env("CLIENT", shell::client_binary());
    agent.envs(cluster.login(&["agent", "--role", "app-preview", "--for", "site"]));
    let output = shell::run(agent.env("NODE_PATH", testkit::cached("node/node_modules"))).ok();
    testbed::say(&output);
    assert!(output.contains("still building"), "{output}");
    assert_eq!(get(&cluster, list(&cluster, "site")[0].name.as_str(), "/").body, "slow\n");
}

#[test]
fn cluster_shows_the_output_of_a_scrub_only_to_those_who_may_deploy_the_parent() {
    let cluster = Cluster::start(Options { is_open: true, ..Options::default() });
    cluster.load_layers(&COMMON_LAYERS);
    let files = [("server.py", SERVER), ("requirements.txt", ""), ("Procfile", "web: python3 server.py\n")];
    let app = App::from_files(&cluster, "site", &files);
    app.deploy(&[]);
    let _ = app.slipway_here(&["previews", "on", "--fork", "--scrub", "echo real-$((6 * 7))-row; exit 3"]).ok();
    let logins = ["app-preview", "app-deploy"].map(|role| cluster.login(&[role, "--role", role, "--for", "site"]));
    let run = |login: usize, line: &str| {
        let mut command = cluster.command(&shell::client_binary());
        let output = shell::run(command.args(line.split(' ')).current_dir(&app.dir).envs(logins[login].clone()));
        output.stdout + &output.stderr
    };
    let failure = run(0, "deploy . --preview two --app site");
    assert!(failure.contains("the scrub command failed") && !failure.contains("real-42"), "{failure}");
    let preview = list(&cluster, "site").remove(0).name;
    for command in ["log", "log --grep real", "log --type scrub"] {
        let shown = [0, 1].map(|login| run(login, &format!("{command} --app {preview}")));
        assert_eq!(shown.each_ref().map(|text| text.contains("real-42-row")), [false, true], "{shown:?}");
    }
    for command in ["info", "why", "ps --all"] {
        assert!(!run(0, &format!("{command} --app {preview}")).contains("real-42"), "{command}");
    }
}
