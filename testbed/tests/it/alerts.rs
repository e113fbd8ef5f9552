//! Alerts, as independent receivers see them.

use std::time::Duration;

use api::health::{Change, TRANSITIONS, Transition};
use serde_json::{Value, json};
use store_client::{Repeat, StoreClient, Txn};
use testbed::cluster::{Cluster, Held, Options};
use testbed::{App, shell};
use testkit::wait_until;

const LIMIT: Duration = Duration::from_secs(150);

const HOSTILE: &str = "<!channel> & é ``` =?UTF-8?B?QQ==?=\nBcc: x@example.com\n.\n.. end";

/// An HTTP server and two SMTP servers. Each accepted message becomes a line of JSON in the file `received`.
const RECEIVER: &str = r#"
import base64, email, email.header, email.policy, hmac, http.server, json, os, socketserver, ssl, sys, threading, time
os.chdir(sys.argv[1])
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(sys.argv[2], sys.argv[3])
lock = threading.Lock()
def keep(**entry):
    with lock, open('received', 'a') as out:
        out.write(json.dumps(entry) + '\n')
class Web(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        name, body = self.path[1:], self.rfile.read(int(self.headers.get('Content-Length', 0)))
        id, sent = self.headers['webhook-id'], self.headers['webhook-timestamp']
        if os.path.exists(name + '.down') or (id and not os.path.exists(name + '.secret')):
            return self.respond(503)
        if id:
            key = base64.b64decode(open(name + '.secret').read().removeprefix('whsec_'))
            signature = 'v1,' + base64.b64encode(hmac.digest(key, f'{id}.{sent}.'.encode() + body, 'sha256')).decode()
            if signature != self.headers['webhook-signature'] or abs(time.time() - int(sent)) > 300:
                return self.respond(401)
        title = str(email.header.make_header(email.header.decode_header(self.headers.get('X-Title', ''))))
        fields = json.loads(body) if 'json' in self.headers.get('Content-Type', '') else {'title': title, 'text': body.decode()}
        if name.startswith('discord'):
            texts = [(fields.get('content', ''), 2000)] + [(embed['description'], 4096) for embed in fields.get('embeds', [])]
            if not any(text for text, _ in texts) or any(len(text) > most for text, most in texts):
                return self.respond(400)
            fields.update(title=fields['content'], text=texts[-1][0])
        if name == 'teams':
            # A workflow accepts any body, and posts only cards.
            kind = 'application/vnd.microsoft.card.adaptive'
            cards = [one['content'] for one in fields.get('attachments', []) if one['contentType'] == kind]
            for card in [card for card in cards if card['type'] == 'AdaptiveCard' and len(body) <= 28000]:
                runs = [run['text'] for block in card['body'] for run in block['inlines']]
                keep(to=name, title=runs[0], text='\n'.join(runs[1:]))
            return self.respond(202)
        keep(to=name, login=self.headers['Authorization'], **fields)
        self.respond(200)
    do_GET = do_POST
    def respond(self, status):
        self.send_response(status)
        self.send_header('Retry-After', '1')
        self.send_header('Content-Length', '0')
        self.end_headers()
class Mail(socketserver.BaseRequestHandler):
    def handle(self):
        name = self.server.name
        link = tls.wrap_socket(self.request, server_side=True) if name == 'smtps' else self.request
        lines, recipients, login = link.makefile('rb'), [], None
        def ask(text):
            link.sendall(text.encode() + b'\r\n')
            return lines.readline().decode('ascii').rstrip('\r\n')
        line = ask('220 ready')
        while line and line != 'QUIT':
            reply = '250 ok'
            if line.startswith('EHLO '):
                offer = 'STARTTLS' if link is self.request else 'AUTH LOGIN' if name == 'smtps' else 'AUTH PLAIN'
                reply = '250-test\r\n250 ' + offer
            elif line == 'STARTTLS':
                link.sendall(b'220 go\r\n')
                link = tls.wrap_socket(link, server_side=True)
                lines = link.makefile('rb')
                line = lines.readline().decode().rstrip()
                continue
            elif line.startswith('AUTH '):
                parts = [ask('334 VXNlcm5hbWU6'), ask('334 UGFzc3dvcmQ6')] if line == 'AUTH LOGIN' else [line[11:]]
                login = ':'.join(base64.b64decode(part).decode().strip('\0').replace('\0', ':') for part in parts)
                reply = '235 ok' if login == 'ann:s3cret' else '535 wrong password'
            elif line.startswith('RCPT TO:'):
                recipients.append(line[8:])
            elif line == 'DATA':
                link.sendall(b'354 go\r\n')
                raw = b''.join(line.removeprefix(b'.') for line in iter(lines.readline, b'.\r\n') if line or sys.exit())
                mail = email.message_from_bytes(raw, policy=email.policy.strict)
                keep(to=name, login=login, recipients=recipients, title=mail['Subject'], id=mail['Message-ID'], bcc=mail['Bcc'],
                     resolves=mail['In-Reply-To'], date=int(mail['Date'].datetime.timestamp()), text=mail.get_content().replace('\r\n', '\n'))
            line = ask(reply)
ports = {}
for name, handler in [('http', Web), ('smtp', Mail), ('smtps', Mail)]:
    server = socketserver.ThreadingTCPServer(('', 0), handler)
    server.name, ports[name] = name, server.server_address[1]
    threading.Thread(target=server.serve_forever).start()
json.dump(ports, open('ports', 'w'), indent=0)
threading.Event().wait()
"#;

struct Site {
    _receiver: Held,
    cluster: Cluster,
    ports: Value,
    /// The certificate of the mail servers.
    ca: String,
}

impl Site {
    fn start() -> Site {
        let cluster = Cluster::start(Options::default());
        let [ca, key] = cluster.certificate(&["localhost"]);
        let receiver = cluster.hold(&["python3", "-c", RECEIVER, cluster.path("").to_str().unwrap(), &ca, &key]);
        let ports = wait_until("the receiver", LIMIT, || {
            serde_json::from_slice(&std::fs::read(cluster.path("ports")).ok()?).ok()
        });
        Site { _receiver: receiver, cluster, ports, ca }
    }

    /// Add a destination with the password on standard input, and return its id.
    fn add(&self, name: &str, password: &str, args: &str) -> String {
        let mut command = self.cluster.command(&self.cluster.binary());
        command.args(["alert", "add", "--json"]).args(args.split(' '));
        let added: Value =
            serde_json::from_str(&shell::run_with_input(&mut command, password.as_bytes()).ok()).unwrap();
        if let Some(secret) = added["signing_secret"].as_str() {
            std::fs::write(self.cluster.path("secret"), secret).unwrap();
            std::fs::rename(self.cluster.path("secret"), self.cluster.path(&format!("{name}.secret"))).unwrap();
        }
        added["id"].as_str().unwrap()[..8].to_owned()
    }

    fn add_web(&self, kind: &str, name: &str, flags: &str) -> String {
        let password = if flags.contains("--password-stdin") { "s3cret\n" } else { "" };
        self.add(
            name,
            password,
            &format!("{kind} http://{}:{}/{name}{flags}", self.cluster.net.address(), self.ports["http"]),
        )
    }

    fn add_mail(&self, scheme: &str, password: &str, flags: &str) -> String {
        let login = "--from slipway@example.com --to a@example.com --to b@example.com --username ann --password-stdin";
        self.add(scheme, password, &format!("email {scheme}://localhost:{} {login}{flags}", self.ports[scheme]))
    }

    /// The messages for a destination whose title contains `word`.
    fn received(&self, name: &str, word: &str) -> Vec<Value> {
        let text = std::fs::read_to_string(self.cluster.path("received")).unwrap_or_default();
        let all = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        all.filter(|one| one["to"] == name && one.get("title").unwrap_or(&one["text"]).as_str().unwrap().contains(word))
            .collect()
    }

    fn wait_for(&self, name: &str, word: &str, count: usize) -> Vec<Value> {
        wait_until(&format!("{count} alerts about {word:?} at {name}"), LIMIT, || {
            Some(self.received(name, word)).filter(|found| found.len() >= count)
        })
    }

    fn test_error(&self, id: &str) -> String {
        let error = self.cluster.slipway(&["alert", "test", id]).failed();
        assert!(error.contains("alert_failing"), "{error}");
        error
    }

    /// The cause of a failed test is reported.
    fn assert_mail_errors(&self) {
        for (password, flags, cause) in
            [("s3cret", String::new(), "not trusted"), ("0ther", format!(" --ca {}", self.ca), "535")]
        {
            let id = self.add_mail("smtp", password, &flags);
            let error = self.test_error(&id);
            assert!(error.contains(cause) && !error.contains(password), "{error}");
            let _ = self.cluster.slipway(&["alert", "remove", &id]).ok();
        }
    }

    /// Report a condition with hostile text, and its end, as the evaluator does.
    fn assert_text_stays_text(&self) {
        let at_ms = os::clock::wall().unix_millis();
        let condition = json!({
            "id": "made-up", "code": "disk_low", "subject": {"kind": "host", "name": "hostile\r\nBcc: é@example.com"},
            "severity": "critical", "since_ms": 1, "evidence": HOSTILE, "next": "none",
        });
        let txn = [("a", Change::Fired), ("b", Change::Resolved)].into_iter().fold(Txn::new(), |txn, (key, change)| {
            let condition = serde_json::from_value(condition.clone()).unwrap();
            TRANSITIONS.put_in(txn, &[key], &Transition { change, at_ms, condition })
        });
        StoreClient::new(&api::paths::store_socket(&self.cluster.path("run"))).txn(txn, Repeat::Harmless).unwrap();
        for name in ["hook", "ntfy", "teams", "smtp", "smtps"] {
            let firing = &self.wait_for(name, "hostile", 2)[0];
            assert!(
                firing["title"].as_str().unwrap().starts_with("CRITICAL: host hostile Bcc: é@example.com: disk_low"),
                "{firing}"
            );
            assert!(firing["text"].as_str().unwrap().starts_with(HOSTILE), "{firing}");
        }
        assert_eq!(self.received("ntfy", "hostile")[0]["login"], "Bearer s3cret");
        for name in ["smtp", "smtps"] {
            let mails = self.received(name, "hostile");
            assert_eq!(mails[0]["recipients"], json!(["<a@example.com>", "<b@example.com>"]));
            assert_eq!(
                (&mails[0]["login"], &mails[0]["bcc"], &mails[0]["date"]),
                (&json!("ann:s3cret"), &Value::Null, &json!(at_ms / 1_000))
            );
            assert_eq!(mails[1]["resolves"], mails[0]["id"]);
        }
        let discord = &self.wait_for("discord?wait=true", "hostile", 2)[0];
        assert_eq!(discord["allowed_mentions"], json!({ "parse": [] }));
        assert_eq!(discord["text"].as_str().unwrap().matches("```").count(), 2, "{discord}");
        let slack = self.wait_for("slack", "hostile", 2)[0]["text"].to_string();
        assert!(slack.contains("&lt;!channel&gt; &amp;") && slack.matches("```").count() == 2, "{slack}");
    }

    /// The app's destination is on a port of the host, which its jobs reach only after it is opened.
    fn assert_app_is_confined(&self) {
        let id = self.add_web("webhook", "app", " --app shop");
        let error = self.test_error(&id);
        assert!(error.contains(&format!("connect to {}", self.cluster.net.address())), "{error}");
        let on_loopback =
            self.add("local", "", &format!("slack http://127.0.0.1:{}/local --app shop", self.ports["http"]));
        assert!(self.test_error(&on_loopback).contains("connect to 127.0.0.1"));
        let _ = self.cluster.slipway(&["alert", "remove", &on_loopback]).ok();
        let _ = self.cluster.slipway(&["network", "open", &self.ports["http"].to_string(), "--for", "shop"]).ok();
        let _ = self.cluster.slipway(&["alert", "test", &id]).ok();
        assert_eq!(self.received("app", "Test alert for app shop").len(), 1);
    }
}

#[test]
fn cluster_alerts_fire_once_and_resolve_once_in_every_format() {
    const DOMAIN: &str = "expiring.example.com";
    let mut site = Site::start();
    let hook = site.add_web("webhook", "hook", " --deployments started,succeeded,failed");
    std::fs::write(site.cluster.path("late.down"), "").unwrap();
    let late = site.add_web("webhook", "late", " --deployments succeeded");
    site.add_web("heartbeat", "beat", " --every 5s");
    site.add_web("slack", "slack", " --severity critical");
    site.add_web("discord", "discord", " --severity critical");
    site.add_web("teams", "teams", " --severity critical");
    site.add_web("ntfy", "ntfy", " --password-stdin");
    site.assert_mail_errors();
    let ca = format!(" --ca {}", site.ca);
    let _ = ["smtp", "smtps"].map(|scheme| site.add_mail(scheme, "s3cret", &ca));

    let app = App::from_files(&site.cluster, "shop", &[("index.html", "hello")]);
    let new =
        format!("openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=x -addext subjectAltName=DNS:{DOMAIN}");
    let _ = app.inside("sh", &["-c", &format!("{new} -out ../expiring.pem -keyout ../expiring.key")]).ok();
    let _ = app.slipway_here(&["route", "add", DOMAIN, "-c", "../expiring.pem", "-k", "../expiring.key"]).ok();
    site.assert_app_is_confined();
    app.deploy(&[]);
    site.assert_text_stays_text();
    app.change(&[("Procfile", "release: exit 3\n")]);
    let _ = app.push().failed();
    let stages = site.wait_for("hook", "Deployment of shop", 4).into_iter().map(|one| one["type"].clone());
    assert_eq!(
        Vec::from_iter(stages),
        ["started", "succeeded", "started", "failed"].map(|stage| format!("deployment.{stage}"))
    );

    app.change(&[("Procfile", ""), ("Dockerfile", "NONSENSE\n")]);
    let _ = app.slipway_here(&["deploy", ".", "--builder", "dockerfile"]).failed();
    assert_eq!(site.wait_for("hook", "Build of shop failed", 1)[0]["type"], "build.failed");

    site.wait_for("hook", DOMAIN, 1);
    site.add_web("webhook", "new", "");
    site.wait_for("new", DOMAIN, 1);
    // An alert that has arrived and is not recorded yet would be repeated after the crash.
    wait_until("the deliveries to be recorded", LIMIT, || {
        let all = site.cluster.json(&["alert"]);
        let is_done = |one: &Value| one["queued"] == 0 || one["id"].as_str().unwrap().starts_with(&late);
        all.as_array().unwrap().iter().all(is_done).then_some(())
    });
    let list = site.cluster.slipway(&["alert"]).ok();
    assert!(list.contains("status 503") && list.contains(" queued") && !list.contains("/late"), "{list}");
    site.wait_for("beat", "", 2);

    site.cluster.kill_daemon();
    let beats = site.received("beat", "").len();
    std::fs::remove_file(site.cluster.path("late.down")).unwrap();
    site.cluster.boot();
    site.wait_for("beat", "", beats + 1);
    let _ = site.cluster.slipway(&["route", "remove", DOMAIN, "--app", "shop"]).ok();
    let _ = site.cluster.slipway(&["secrets", "rotate"]).ok();
    let _ = site.cluster.slipway(&["alert", "test", &late]).ok();
    for name in ["hook", "late", "new", "app", "ntfy", "smtp", "smtps"] {
        let found = site.wait_for(name, DOMAIN, 2);
        let words = found.iter().map(|one| one["title"].as_str().unwrap().split(':').next().unwrap());
        assert_eq!(Vec::from_iter(words), ["WARNING", "RESOLVED"], "{name}");
    }
    let found = site.received("hook", DOMAIN);
    assert_eq!(
        (&found[1]["resolves"], &found[0]["data"]["condition"]["subject"]["app_name"]),
        (&found[0]["id"], &json!("shop"))
    );
    for (name, word, count) in [
        ("hook", "Deployment of shop", 4),
        ("late", "Deployment of shop", 1),
        ("hook", "Build of shop", 1),
        ("late", "Build of shop", 0),
        ("late", "hostile", 2),
        ("new", "Deployment", 0),
        ("app", "hostile", 0),
        ("slack", DOMAIN, 0),
        ("local", "", 0),
    ] {
        assert_eq!(site.received(name, word).len(), count, "{word} at {name}");
    }
    let deliveries = site.cluster.slipway(&["alert", "deliveries", &hook]).ok();
    assert!(deliveries.lines().any(|line| line.contains("delivered") && line.contains(DOMAIN)), "{deliveries}");
}
