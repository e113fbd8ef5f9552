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
    assert!(listed.starts_with("16 tools token agent"), "{listed}");

    // The same role over git.
    let url = format!("http://agent:{}@git.slipway.localhost/site.git", login[2].1);
    app.change(&[]);
    for refspec in ["HEAD:main", "+HEAD:main", "HEAD:refs/heads/master", "HEAD:refs/tags/v1", ":main"] {
        let _ = app.git(&["push", &url, refspec]).failed();
    }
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
