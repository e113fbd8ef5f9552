//! With default settings, a broken release is refused or rolled back with its cause, and a working one is never refused.

use std::time::Duration;

use testbed::load::Load;
use testbed::shared::Shared;
use testbed::{App, Cluster, images};
use testkit::wait_until;

use crate::{ANSWER, single_host};

/// The time for three crashes and a rollback.
const ROLLBACK: Duration = Duration::from_secs(120);

/// A warm-up that outlasts a broken worker's life, however slowly it starts. On a busy machine the default one may end first,
/// and the release is then rolled back instead of refused. The controller's tests cover the default.
const LONG_WARMUP: [&str; 3] = ["deployments", "set", "warmup=2m"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Syntax,
    Variable,
    Crash,
    Hang,
    Errors,
}

const FAULTS: [Fault; 5] = [Fault::Syntax, Fault::Variable, Fault::Crash, Fault::Hang, Fault::Errors];

/// For each fault: the line that plants it in a language, and a word of the output that names its cause.
type Lines = [(&'static str, &'static str); 5];

const PYTHON: Lines = [
    ("def broken(:", "SyntaxError"),
    ("os.environ['NOT_SET']", "NOT_SET"),
    (
        "import threading; threading.Timer(3, lambda: (print('it gives up', flush=True), os.kill(-1, 9), os._exit(3))).start()",
        "it gives up",
    ),
    ("import time; time.sleep(9999)", "60 s"),
    ("STATUS = 500", "status 500"),
];
const NODE: Lines = [
    ("function broken( {", "SyntaxError"),
    ("if (!process.env.NOT_SET) throw new Error('NOT_SET is missing');", "NOT_SET"),
    ("setTimeout(() => { throw new Error('it gives up'); }, 3000);", "it gives up"),
    ("handle = () => {};", "no response"),
    ("status = 500;", "status 500"),
];
const RUBY: Lines = [
    ("def broken(", "syntax error"),
    ("ENV.fetch('NOT_SET')", "NOT_SET"),
    ("Thread.new { sleep 3; warn 'it gives up'; exit! 3 }", "it gives up"),
    ("sleep", "60 s"),
    ("status = 500", "status 500"),
];
const PHP: Lines = [
    ("function broken( {", "Parse error"),
    ("getenv('NOT_SET') ?: throw new Exception('NOT_SET is missing');", "NOT_SET"),
    ("exec('(sleep 3; echo it gives up >/proc/1/fd/2; kill -9 -1) >/dev/null 2>&1 &');", "web ended"),
    ("sleep(9999);", "no response"),
    ("http_response_code(500);", "status 500"),
];

const WSGI: &str = "import os\nSTATUS = 200\n@FAULT\ndef app(env, start):\n    start(f'{STATUS} X', [('Content-Length', '2')])\n    return [b'ok']\n";
const ASGI: &str = "import os\nSTATUS = 200\n@FAULT\nasync def app(scope, receive, send):\n    \
    await send({'type': 'http.response.start', 'status': STATUS})\n    await send({'type': 'http.response.body', 'body': b'ok'})\n";
const NODE_APP: &str = "let status = 200, handle = (_, response) => response.writeHead(status).end('ok');\n@FAULT\n\
    require('http').createServer(handle).listen(process.env.APP_PORT || process.env.PORT);\n";

/// A primary process that replaces its workers, and gives up after some.
const NODE_CLUSTER: &str = "const cluster = require('cluster');\ncluster.setupPrimary({ exec: 'app.js' });\nlet exits = 0;\n\
    cluster.on('exit', () => (++exits < 4 ? cluster.fork() : process.exit(1)));\ncluster.fork();\ncluster.fork();\n";

/// Opens its port at once, answers 502 until its app has started three seconds later, and ends with the app.
const PROXY: &str = "const http = require('http');\nhttp.createServer((request, response) => {\n\
    http.get({ port: 3000, path: request.url }, (got) => got.pipe(response.writeHead(got.statusCode)))\n\
    .on('error', () => response.writeHead(502).end());\n}).listen(process.env.PORT);\n\
    const env = { ...process.env, APP_PORT: 3000 };\n\
    setTimeout(() => require('child_process').fork('app.js', { env }).on('exit', () => process.exit(1)), 3000);\n";

/// An app, whose first file has `@FAULT` where a fault is planted.
struct Server {
    name: &'static str,
    lines: Lines,
    files: &'static [(&'static str, &'static str)],
}

const GUNICORN: Server = Server {
    name: "gunicorn",
    lines: PYTHON,
    files: &[("app.py", WSGI), ("requirements.txt", "gunicorn\n"), ("Procfile", "web: gunicorn app:app\n")],
};
const BEHIND_PROXY: Server = Server {
    name: "proxy",
    lines: NODE,
    files: &[("app.js", NODE_APP), ("proxy.js", PROXY), ("package.json", "{}"), ("Procfile", "web: node proxy.js\n")],
};
const WORKER: Server = Server {
    name: "worker",
    lines: PYTHON,
    files: &[
        ("work.py", "import os, time\n@FAULT\ntime.sleep(9999)\n"),
        ("requirements.txt", ""),
        ("Procfile", "web: python3 -m http.server $PORT\nworker: python3 work.py\n"),
    ],
};
const OTHERS: [Server; 5] = [
    Server {
        name: "uvicorn",
        lines: PYTHON,
        files: &[
            ("main.py", ASGI),
            ("requirements.txt", "uvicorn\n"),
            // By default it kills a worker that needs five seconds to start, as one does on a busy machine.
            (
                "Procfile",
                "web: uvicorn main:app --host 0.0.0.0 --port $PORT --workers 2 --lifespan off --timeout-worker-healthcheck 120\n",
            ),
        ],
    },
    Server {
        name: "puma",
        lines: RUBY,
        files: &[
            ("config.ru", "status = 200\n@FAULT\nrun ->(_) { [status, {}, ['ok']] }\n"),
            ("requirements.txt", ""),
            ("Aptfile", "puma\nruby-rack\n"),
            ("Procfile", "web: puma --port $PORT\n"),
        ],
    },
    Server { name: "php", lines: PHP, files: &[("index.php", "<?php\n@FAULT\necho 'ok';\n"), ("composer.json", "{}")] },
    Server {
        name: "node",
        lines: NODE,
        files: &[("app.js", NODE_APP), ("package.json", "{}"), ("Procfile", "web: node app.js\n")],
    },
    Server {
        name: "node-cluster",
        lines: NODE,
        files: &[
            ("app.js", NODE_APP),
            ("all.js", NODE_CLUSTER),
            ("package.json", "{}"),
            ("Procfile", "web: node all.js\n"),
        ],
    },
];

impl Server {
    fn plant(&self, app: &App<'_>, line: &str) {
        let (path, text) = self.files[0];
        app.change(&[(path, &text.replace("@FAULT", line))]);
    }

    /// Push the app, and then each fault under load.
    fn survives(&self, cluster: &Cluster, faults: &[Fault]) {
        let app = App::from_files(cluster, self.name, self.files);
        self.plant(&app, "");
        let said = app.push().stderr;
        assert!(said.contains(&format!("GET http://{}.slipway.localhost/ got status 200", self.name)), "{said}");
        if self.name == WORKER.name {
            let _ = app.slipway_here(&["scale", "worker=1"]).ok();
            let _ = app.slipway_here(&LONG_WARMUP).ok();
        }
        let release = || cluster.json(&["info", "--app", self.name])["app"]["release"].clone();
        let good = release();
        assert!(good.is_string(), "{good}");
        for fault in faults {
            let (line, cause) = self.lines[*fault as usize];
            self.plant(&app, line);
            let load = Load::start(&cluster.net, 80, &format!("{}.slipway.localhost", self.name), 2, 20);
            let pushed = app.push();
            let is_refused = pushed.code != 0;
            assert!(is_refused || (*fault == Fault::Crash && self.name != WORKER.name), "{fault:?}: {pushed}");
            wait_until("the rollback", ROLLBACK, || (release() == good).then_some(()));
            let seen = load.stop();
            let shown =
                if is_refused { pushed.stderr } else { cluster.json(&["deployments", "--app", self.name]).to_string() };
            testbed::say(&format!(
                "{} {fault:?}: refused {is_refused}, {} of {} failed",
                self.name,
                seen.failed(),
                seen.requests
            ));
            assert!(shown.contains(cause), "{} {fault:?}: no {cause:?} in {shown}", self.name);
            assert!(!is_refused || seen.failed() == 0, "{} {fault:?}: {seen:?}", self.name);
            assert!(*fault == Fault::Hang || !shown.contains("listen on 0.0.0.0"), "the port is blamed: {shown}");
            let _ = cluster.wait_answer(self.name, ANSWER);
        }
    }
}

/// The short form of the next test.
#[test]
fn shared_release_that_cannot_start_or_answers_with_errors_is_refused() {
    GUNICORN.survives(&Shared::take(), &[Fault::Syntax, Fault::Errors]);
}

#[test]
fn shared_broken_releases_do_not_replace_a_working_one() {
    let cluster = Shared::take();
    std::thread::scope(|scope| {
        scope.spawn(|| GUNICORN.survives(&cluster, &[Fault::Syntax, Fault::Errors, Fault::Crash]));
        scope.spawn(|| BEHIND_PROXY.survives(&cluster, &[Fault::Variable]));
        scope.spawn(|| WORKER.survives(&cluster, &[Fault::Crash]));
    });
    let is_reported = || cluster.slipway(&["status"]).to_string().contains("was rolled back to").then_some(());
    wait_until("the condition", ROLLBACK, is_reported);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_every_fault_of_every_server_is_refused_or_rolled_back() {
    let cluster = single_host();
    let servers = Vec::from_iter(OTHERS.iter().chain([&GUNICORN, &BEHIND_PROXY]));
    std::thread::scope(|scope| {
        // All jobs of a host have one share of the machine. Eight apps that start at once can exceed the default timeouts with it.
        for pair in servers.chunks(2) {
            scope.spawn(|| pair.iter().for_each(|server| server.survives(&cluster, &FAULTS)));
        }
        // Nothing shows that a worker hangs, and it has no responses.
        WORKER.survives(&cluster, &FAULTS[..3]);
    });
}

#[test]
fn shared_unusual_apps_are_deployed_with_a_note() {
    const APP: &str = "import os, socket\nserver = socket.create_server(('', int(os.environ['PORT'])))\nkept = []\n\
        while True:\n    client = server.accept()[0]\n    kept.append(client)\n    \
        if os.environ['REPLY'] and client.recv(9999):\n        \
        client.sendall(os.environ['REPLY'].replace('|', '\\r\\n').encode())\n        client.close()\n";
    let cluster = Shared::take();
    let files = [("app.py", APP), ("requirements.txt", ""), ("Procfile", "web: python3 app.py\n")];
    let app = App::from_files(&cluster, "unusual", &files);
    let set = |reply: &str| app.slipway_here(&["env", "set", &format!("REPLY={reply}")]);
    let _ = set("").ok();
    let pushed = app.push();
    assert!(pushed.code == 0 && pushed.stderr.contains("only the port of web was checked"), "{pushed}");
    for (reply, note) in [
        ("+OK|", "does not speak HTTP"),
        ("HTTP/1.0 500 X||no such table", "status 500, and web was deployed because"),
        ("HTTP/1.0 400 X||", "deployed in"),
        ("HTTP/1.0 503 X||Down for maintenance", "its own maintenance mode"),
        ("HTTP/1.0 200 X||", "deployed in"),
    ] {
        let out = set(reply);
        assert!(out.code == 0 && out.stderr.contains(note), "{out}");
    }
    let refusal = set("HTTP/1.0 500 X||").failed();
    let advice = refusal.split('`').find(|part| part.contains("--check tcp")).unwrap_or_else(|| panic!("{refusal}"));
    let _ = cluster.slipway(&Vec::from_iter(advice.split(' ').skip(1))).ok();
    let _ = set("HTTP/1.0 500 X||").ok();
    let _ = set("HTTP/1.0 200 X||").ok();
    let _ = app.slipway_here(&["port", "set", "web", "8080", "--check", "default"]).ok();
    let _ = set("HTTP/1.0 500 X||").failed();
}

/// The port is open at once, and answers 502 until the app behind it has booted, as in Rails' default image.
#[test]
fn shared_image_behind_a_proxy_is_up_when_its_app_answers() {
    const FRONT: &str = "while read -r line && [ ${#line} -gt 1 ]; do :; done\n[ -e /tmp/booted ] && status=200 || status=502\n\
        printf 'HTTP/1.1 %s X\\r\\nContent-Length: 2\\r\\nConnection: close\\r\\n\\r\\n%s' $status $V\n";
    const START: &str = "nc -ll -p 80 -e sh /front &\nsleep 2\n[ -z \"$CRASH\" ] || { echo boot failed; exit 1; }\ntouch /tmp/booted\nwait\n";
    let cluster = Shared::take();
    images::import(&cluster, "front-base:1", &[images::busybox()], &serde_json::json!({}));
    let dockerfile =
        "FROM front-base:1\nENV V=v1\nCOPY front start /\nEXPOSE 80\nSTOPSIGNAL KILL\nCMD [\"sh\", \"/start\"]\n";
    let app = App::from_files(&cluster, "front", &[("Dockerfile", dockerfile), ("front", FRONT), ("start", START)]);
    app.deploy(&[]);
    let load = Load::start(&cluster.net, 80, "front.slipway.localhost", 1, 10);
    let _ = app.slipway_here(&["env", "set", "V=v2"]).ok();
    let refusal = app.slipway_here(&["env", "set", "V=v3", "CRASH=1"]).failed();
    let seen = load.stop();
    assert!(refusal.contains("boot failed"), "{refusal}");
    assert!(seen.requests > 0 && seen.failed() == 0, "{seen:?}");
    assert_eq!(cluster.get("front").unwrap().body, "v2");
}

#[test]
fn shared_slow_start_with_a_volume_is_left_running() {
    let cluster = Shared::take();
    let start = "web: echo begun >> /data/starts; until [ -e /data/go ]; do sleep 0.1; done; cd /data; exec python3 -m http.server $PORT\n";
    let manifest = ("app.json", r#"{"scripts": {"postdeploy": "echo set up once"}}"#);
    let app = App::from_files(&cluster, "loading", &[("requirements.txt", ""), ("Procfile", start), manifest]);
    let _ = app.slipway_here(&["volume", "attach", "data", "web", "/data"]).ok();
    let _ = app.slipway_here(&["env", "set", "SLIPWAY_START_TIMEOUT=2s"]).ok();
    let said = app.push().failed();
    assert!(said.contains("is left running") && !said.contains("rolled back"), "{said}");
    assert!(said.contains("set up once") && said.contains("is the current release"), "{said}");
    let _ = app.slipway_here(&["run", "-v", "data:/data", "--", "touch", "/data/go"]).ok();
    let _ = cluster.wait_answer("loading", ANSWER);
    assert_eq!(app.slipway_here(&["run", "-v", "data:/data", "--", "cat", "/data/starts"]).ok(), "begun\n");
}

#[test]
fn shared_worker_with_a_lock_is_deployed_and_a_broken_one_leaves_it_running() {
    let cluster = Shared::take();
    let work = "import fcntl, time\nfile = open('/data/lock', 'w')\nfcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)\n\
        open('/data/held', 'w').close()\ntime.sleep(9999)\n";
    let files = [("work.py", work), ("requirements.txt", ""), ("Procfile", "worker: python3 work.py\n")];
    let app = App::from_files(&cluster, "single", &files);
    app.deploy(&[]);
    let _ = app.slipway_here(&["volume", "attach", "data", "worker", "/data"]).ok();
    let _ = app.slipway_here(&["scale", "worker=1"]).ok();
    let is_held = || app.slipway_here(&["exec", "worker", "--", "cat", "/data/held"]).code == 0;
    wait_until("the lock", ANSWER, || is_held().then_some(()));
    // The job that gets the lock has to sit this out.
    let _ = app.slipway_here(&["deployments", "set", "warmup=20s"]).ok();
    let out = app.slipway_here(&["env", "set", "A=1"]);
    assert!(out.code == 0 && out.stderr.contains("the old one was stopped first"), "{out}");

    let up = || {
        let jobs = cluster.json(&["ps", "--app", "single"]);
        jobs.as_array().unwrap().iter().find(|job| job["state"] == "up").unwrap()["id"].clone()
    };
    let before = up();
    let _ = app.slipway_here(&LONG_WARMUP).ok();
    app.change(&[("work.py", "import absent\n")]);
    assert!(app.push().failed().contains("No module named 'absent'"));
    assert_eq!(up(), before);
}

/// Neither a sleeping app nor one whose job stops first has a running release to compare with.
#[test]
fn shared_broken_release_is_refused_while_no_old_job_runs() {
    let cluster = Shared::take();
    let app = App::from_files(&cluster, "gapped", GUNICORN.files);
    let push = |line: &str| {
        GUNICORN.plant(&app, line);
        app.push()
    };
    assert_eq!(push("").code, 0);
    let _ = app.slipway_here(&["scale", "web=0", "--wake"]).ok();
    // The host keeps its last job's answer for one comparison. The second is as on any other host.
    for line in ["STATUS = 500", "STATUS = 500 # again"] {
        assert!(push(line).failed().contains("but status 200 from the previous release"));
    }
    assert!(push("import absent").failed().contains("No module named 'absent'"));
    assert_eq!(cluster.get("gapped").unwrap().status, 200);

    let _ = app.slipway_here(&["deployments", "set", "strategy=one-down-one-up"]).ok();
    assert!(push("STATUS = 500").failed().contains("but status 200 from the previous release"));
    let _ = cluster.wait_answer("gapped", ANSWER);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_watch_outlasts_its_controller_and_can_be_turned_off() {
    let cluster = single_host();
    let start = "web: python3 -m http.server $PORT & until [ -e /data/$CRASH ] && [ -n \"$CRASH\" ]; do sleep 0.1; done; exit 1\n";
    let app = App::from_files(&cluster, "watched", &[("requirements.txt", ""), ("Procfile", start)]);
    let run = |args: &[&str]| app.slipway_here(args).ok();
    run(&["volume", "attach", "data", "web", "/data"]);
    app.deploy(&[]);
    let release = || cluster.json(&["info", "--app", "watched"])["app"]["release"].clone();
    let good = release();
    run(&["env", "set", "CRASH=first"]);
    let _ = cluster.slipway(&["restart", "--app", "controller"]).ok();
    run(&["run", "-v", "data:/data", "--", "touch", "/data/first"]);
    wait_until("the rollback", ROLLBACK, || (release() == good).then_some(()));

    run(&["deployments", "set", "watch=off"]);
    run(&["env", "set", "CRASH=second"]);
    let bad = release();
    run(&["run", "-v", "data:/data", "--", "touch", "/data/second"]);
    wait_until("more crashes than a watch allows", ROLLBACK, || {
        let jobs = cluster.json(&["ps", "--all", "--app", "watched"]);
        let is_crash = |job: &&serde_json::Value| job["release"] == bad && job["exit_status"] == 1;
        (jobs.as_array()?.iter().filter(is_crash).count() > 3).then_some(())
    });
    assert_eq!(release(), bad);
}
