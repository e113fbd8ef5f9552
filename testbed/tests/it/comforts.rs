//! Everyday use of the command line: files, status commands and JSON output.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use api::controller::{self as endpoints, NewToken};
use rpc::Client;
use serde_json::Value;
use testbed::shared::Shared;
use testbed::shell::{self, Output};
use testbed::{App, Cluster};

use crate::ANSWER;

const SERVER: &str = "import os, http.server\nhttp.server.HTTPServer(('', int(os.environ['PORT'])), http.server.SimpleHTTPRequestHandler).serve_forever()\n";

fn page<'a>(cluster: &'a Cluster, name: &str) -> App<'a> {
    let procfile = "web: python3 server.py\nworker: sleep 100000\n";
    let app =
        App::from_files(cluster, name, &[("server.py", SERVER), ("requirements.txt", ""), ("Procfile", procfile)]);
    let out = app.push();
    assert_eq!(out.code, 0, "{out}");
    let _ = cluster.wait_answer(name, ANSWER);
    app
}

#[test]
fn shared_files_go_into_jobs_and_out() {
    let cluster = Shared::take();
    let app = page(&cluster, "files");
    let dir = cluster.path("files-here");
    std::fs::create_dir_all(dir.join("from/below")).unwrap();
    // Larger than any buffer on the way.
    let large: Vec<u8> = (0..20_000_000_u32).map(|n| (n % 251) as u8).collect();
    std::fs::write(dir.join("from/large"), &large).unwrap();
    std::fs::write(dir.join("from/below/small"), "hello\n").unwrap();
    let here = |name: &str| dir.join(name).to_str().unwrap().to_owned();
    let cp = |from: &str, to: &str| {
        let out = app.slipway_here(&["cp", from, to]);
        assert_eq!(out.code, 0, "{out}");
        out
    };
    cp(&here("from"), "web:/tmp/kept");
    cp("web:/tmp/kept", &here("back"));
    assert!(std::fs::read(here("back/large")).unwrap() == large);
    assert_eq!(std::fs::read_to_string(here("back/below/small")).unwrap(), "hello\n");
    // Into folders that are there, and by plain streams.
    cp(&here("from/below/small"), "web:/tmp/kept/");
    assert_eq!(cp("web:/tmp/kept/small", "-").stdout, "hello\n");
    let mut input = cluster.command(&shell::binary());
    input.args(["cp", "--app", "files", "-", "web:/tmp/typed"]);
    assert_eq!(shell::run_with_input(&mut input, b"typed").code, 0);
    assert_eq!(app.slipway_here(&["exec", "web", "--", "cat", "/tmp/typed"]).ok(), "typed");
    let missing = app.slipway_here(&["cp", "web:/tmp/nothing", &here("x")]);
    assert!(missing.code == 3 && missing.stderr.contains("/tmp/nothing is not in the job"), "{missing}");
    assert!(app.slipway_here(&["cp", "a", "b"]).failed().contains("JOB:PATH"));
    let left = std::fs::read_dir(&dir).unwrap().flatten().map(|entry| entry.file_name().into_string().unwrap());
    assert_eq!(left.collect::<BTreeSet<_>>(), ["back", "from"].map(str::to_owned).into());

    let status = app.slipway_here(&["exec", "web", "--", "sh", "-c", "exit 7"]);
    assert_eq!((status.code, status.stderr.as_str()), (7, ""), "{status}");
    let memory = "cat /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max 2>/dev/null; echo $SLIPWAY_MEMORY_BYTES";
    let sized = app.slipway_here(&["run", "--size", "large", "--", "sh", "-c", memory]).ok();
    assert!(sized.contains("2147483648"), "{sized}");
    assert_eq!(app.slipway_here(&["open"]).ok().trim(), "http://files.slipway.localhost");
    let top = cluster.json(&["top", "--app", "files"]);
    let web = top.as_array().unwrap().iter().find(|job| job["type"] == "web").unwrap();
    assert!(web["memory_bytes"].as_u64() > Some(0) && web["memory_limit_bytes"] == 1 << 30, "{top}");
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

/// Fields whose names people choose.
const MAPS: [&str; 7] = ["answers", "distributions", "meta", "env", "old_processes", "tags", "trouble"];

/// Objects of the API that grow too often to be listed here, too.
const UNLISTED: [&str; 3] = ["spec", "processes", "header"];

/// The fields of a document: `[]` is an element of a list, `*` a name that somebody chose.
fn fields(value: &Value, path: &str, is_map: bool, found: &mut BTreeSet<String>) {
    match value {
        Value::Array(all) => all.iter().for_each(|one| fields(one, &format!("{path}[]"), false, found)),
        Value::Object(all) => {
            for (name, below) in all {
                let is_listed = is_map || !UNLISTED.contains(&name.as_str());
                let name = if is_map { "*" } else { name };
                let path = if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
                found.insert(path.clone());
                if is_listed {
                    fields(below, &path, !is_map && MAPS.contains(&name), found);
                }
            }
        }
        _ => {}
    }
}

/// Commands whose JSON is documented, as its headings have them; what is in capitals is named here.
fn documents(cluster: &Cluster, app: &App<'_>) -> BTreeMap<String, Output> {
    let job = cluster.json(&["ps", "--app", "shape"])[0]["id"].as_str().unwrap().to_owned();
    let commands = [
        "apps",
        "info",
        "ps -A",
        "top",
        "status",
        "doctor",
        "why web",
        "scale",
        "task",
        "task show nightly",
        "log -n 1",
        "env",
        "process list limits",
        "process list ports",
        "process list placement",
        "image",
        "volume",
        "releases",
        "releases diff",
        "builds",
        "stack",
        "secrets",
        "secrets keys",
        "deployments",
        "route",
        "acme",
        "link",
        "network",
        "network encryption",
        "key",
        "host status",
        "host list",
        "host ps",
        "host tags host1",
        "discover",
        "discover show shape-web",
        "token list",
        "audit -n 1",
        "cluster",
        "invite list",
        "explain killed",
        "version",
        "store status",
        "store members",
        "host log JOB -n 1",
    ];
    let run = |command: &str| {
        let words: Vec<&str> = command.split(' ').map(|word| if word == "JOB" { &job } else { word }).collect();
        app.slipway_here(&[&words[..], &["--json"]].concat())
    };
    commands.iter().map(|command| ((*command).to_owned(), run(command))).collect()
}

/// `docs/json.md` has the fields of every document. One that may be absent has a `?`. With `UPDATE_GOLDEN=1` what is new is
/// written into it.
#[test]
fn shared_json_has_the_fields_that_are_documented() {
    let cluster = Shared::take();
    let app = page(&cluster, "shape");
    let setup: [&[&str]; 5] = [
        &["task", "set", "nightly", "--at", "0 3 * * *", "--now", "--", "true"],
        &["env", "set", "A=b"],
        &["place", "web", "--priority", "high"],
        &["volume", "create", "notes"],
        &["volume", "snapshot", "notes"],
    ];
    for args in setup {
        let out = app.slipway_here(args);
        assert_eq!(out.code, 0, "{out}");
    }
    // Not by the command, which would have the host listen to the network.
    let controller = Client::service(&cluster.path("run"), endpoints::SERVICE);
    let token = NewToken { name: "shape".to_owned(), ..NewToken::default() };
    let token = controller.call(&endpoints::TOKEN_CREATE, &[], &token).unwrap().token;
    // So that its job has something in its log.
    let _ = cluster.wait_answer("shape", ANSWER);
    let file = shell::root().join("docs/json.md");
    let text = std::fs::read_to_string(&file).unwrap();
    let (mut written, mut faults) = (String::new(), String::new());
    let documents = documents(&cluster, &app);
    let mut sections = text.split("\n## `slipway ");
    written.push_str(sections.next().unwrap());
    let mut seen = BTreeSet::new();
    for section in sections {
        let (command, rest) = section.split_once("`\n").unwrap();
        let (before, rest) = rest.split_once("```text\n").unwrap();
        let (block, after) = rest.split_once("```").unwrap();
        let known: BTreeMap<&str, bool> =
            block.lines().map(|line| (line.trim_end_matches('?'), line.ends_with('?'))).collect();
        let out = documents.get(command).unwrap_or_else(|| panic!("{command} is documented and not tried"));
        // The first of several, where each line is one.
        let value = serde_json::Deserializer::from_str(&out.stdout).into_iter::<Value>().next();
        let Some(Ok(value)) = value else { panic!("no JSON: {out}") };
        let is_map = matches!(command, "env" | "scale" | "host tags host1") || command.starts_with("process list ");
        let mut found = BTreeSet::new();
        fields(&value, "", is_map, &mut found);
        for path in found.iter().filter(|path| !known.contains_key(path.as_str())) {
            let _ = writeln!(faults, "{command}: {path} is not documented");
        }
        for (path, _) in known.iter().filter(|(path, is_free)| !**is_free && !found.contains(**path)) {
            let _ = writeln!(faults, "{command}: {path} is missing");
        }
        let all: BTreeSet<&str> = known.keys().copied().chain(found.iter().map(String::as_str)).collect();
        let _ = write!(written, "\n## `slipway {command}`\n{before}```text\n");
        for path in all {
            let mark = if known.get(path) == Some(&true) { "?" } else { "" };
            let _ = writeln!(written, "{path}{mark}");
        }
        let _ = write!(written, "```{after}");
        seen.insert(command.to_owned());
    }
    let missing: Vec<&String> = documents.keys().filter(|command| !seen.contains(*command)).collect();
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
    let _ = controller.call(&endpoints::TOKEN_DELETE, &[token.id.as_str()], &()).unwrap();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&file, written).unwrap();
        return;
    }
    assert!(
        faults.is_empty() && missing.is_empty(),
        "docs/json.md is old (UPDATE_GOLDEN=1 adds to it): {missing:?}\n{faults}"
    );
}
