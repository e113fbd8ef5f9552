//! Jobs without the platform: a root of layers, entered by `unshare` and `chroot`, with the network of the host.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use testkit::{TempDir, wait_until};
use types::job::FileSource;
use types::stack::{BuildFailure, BuildReply, BuildRequest, Built, Layer, LayerName};

use ::stack::{StackError, StackLayer, StackOptions, clients, ensure};

/// Arguments: work directory, layers as overlay wants them, cache directory, binary, then its arguments.
const ENTER: &str = r#"
set -eu
work=$1 lower=$2 cache=$3 binary=$4 uid=$5; shift 5
root=$work/root
mkdir -p "$root" "$work/upper" "$work/scratch"
mount -t overlay -o "lowerdir=$lower,upperdir=$work/upper,workdir=$work/scratch" job "$root"
mount -t proc proc "$root/proc"
mount -t tmpfs -o mode=755 tmpfs "$root/dev"
for device in null zero full random urandom; do : >"$root/dev/$device"; mount --bind "/dev/$device" "$root/dev/$device"; done
ln -s /proc/self/fd "$root/dev/fd"; ln -s /proc/self/fd/1 "$root/dev/stdout"; ln -s /proc/self/fd/2 "$root/dev/stderr"
mkdir -m 1777 "$root/dev/shm"; ln -s /proc/self/fd/0 "$root/dev/stdin"
mount --bind "$cache" "$root/cache"
: >"$root/usr/local/bin/slipway"
mount --bind "$binary" "$root/usr/local/bin/slipway"
[ ! -d "$work/files" ] || cp -rT "$work/files" "$root"
cp -L /etc/resolv.conf /etc/hosts "$root/etc/"
exec chroot --userspec="$uid:$uid" --groups= "$root" /usr/local/bin/slipway "$@"
"#;

/// A place to build and run in. The layers are in `SLIPWAY_STACK_DIR`, or with those of the test bed: making them takes
/// minutes, and the next run needs the same.
pub(crate) struct Bench {
    stack: StackOptions,
    cache: TempDir,
    /// The layers of the last build, on which the next one starts.
    last: RefCell<Vec<Layer>>,
}

impl Bench {
    pub(crate) fn new() -> Bench {
        let dir = std::env::var_os("SLIPWAY_STACK_DIR").map(PathBuf::from);
        let dir = dir.unwrap_or_else(|| testkit::cached("layers/stack"));
        Bench {
            stack: StackOptions::of_host(dir),
            cache: TempDir::new("cache"),
            last: RefCell::new(vec![LayerName::Run.into()]),
        }
    }

    /// The directory of a layer.
    pub(crate) fn layer(&self, layer: &Layer) -> StackLayer {
        self.try_layer(layer).unwrap_or_else(|error| panic!("{error}"))
    }

    pub(crate) fn try_layer(&self, layer: &Layer) -> Result<StackLayer, StackError> {
        ensure(&self.stack, layer, &mut |text| println!("{text}"))
    }

    fn lower(&self, layers: &[Layer], top: Option<&Path>) -> String {
        let made = layers.iter().rev().map(|layer| self.layer(layer).dir.display().to_string());
        let mut lower: Vec<String> = top.map(|path| path.display().to_string()).into_iter().collect();
        lower.extend(made);
        lower.join(":")
    }

    fn enter(&self, work: &Path, lower: &str, uid: u32, args: &[&str]) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "unshare", "--mount", "--pid", "--fork", "--kill-child"]);
        command.args(["--propagation", "private", "/bin/sh", "-c", ENTER, "job"]).arg(work).arg(lower);
        command.arg(self.cache.path()).arg(env!("CARGO_BIN_EXE_build-job")).arg(uid.to_string()).args(args);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command
    }

    /// Build `app`; again on other layers, if it asks for them.
    pub(crate) fn build(&self, app: &Path, request: &BuildRequest) -> Outcome {
        let tar = Command::new("tar").arg("-C").arg(app).args(["-cf", "-", "."]).output().unwrap();
        for _ in 0..6 {
            let layers = self.last.borrow().clone();
            let line = serde_json::to_vec(&BuildRequest { layers: layers.clone(), ..request.clone() }).unwrap();
            let outcome = self.once(&[&line[..], b"\n", &tar.stdout].concat(), &layers);
            match &outcome.reply {
                BuildReply::Failed(failure) if !failure.wants.is_empty() => {
                    self.last.borrow_mut().clone_from(&failure.wants)
                }
                _ => return outcome,
            }
        }
        panic!("the build asks for other layers again and again")
    }

    /// Give a build these bytes.
    pub(crate) fn build_bytes(&self, input: &[u8]) -> Outcome {
        self.once(input, &[LayerName::Run.into()])
    }

    fn once(&self, input: &[u8], layers: &[Layer]) -> Outcome {
        let work = TempDir::new("build");
        let settings = clients::choose(&clients::HostClients::read(&self.stack));
        for file in &settings.files {
            let path = work.path().join("files").join(file.path.trim_start_matches('/'));
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            match &file.source {
                FileSource::Text(text) => fs::write(&path, text).unwrap(),
                FileSource::CaBundle => drop(fs::copy(clients::CA_BUNDLE, &path).unwrap()),
            }
        }
        let lower = self.lower(layers, None);
        let (out, log) = (work.path().join("out"), work.path().join("log"));
        let mut command = self.enter(work.path(), &lower, 0, &["build"]);
        command.envs(&settings.env);
        command.stdin(Stdio::piped()).stdout(File::create(&out).unwrap()).stderr(File::create(&log).unwrap());
        let mut child = command.spawn().unwrap();
        // A build that refuses early reads no further.
        let _ = child.stdin.take().unwrap().write_all(input);
        let status = child.wait().unwrap();
        let mut told = String::from_utf8_lossy(&fs::read(&log).unwrap()).into_owned();
        println!("{told}");
        let mut output = std::io::BufReader::new(File::open(&out).unwrap());
        let reply = api::build::read_reply(&mut output).unwrap_or_else(|_| panic!("no reply: {told}"));
        let slug = TempDir::new("slug");
        match &reply {
            BuildReply::Failed(failure) => told.push_str(&failure.message),
            BuildReply::Built(built) => built.layers.iter().for_each(|_| {
                let mut tar = Command::new("tar").arg("-xzC").arg(slug.path()).stdin(Stdio::piped()).spawn().unwrap();
                api::build::copy_part(&mut output, tar.stdin.as_mut().unwrap()).unwrap();
                assert!(tar.wait().unwrap().success());
            }),
        }
        Outcome { reply, told, slug, code: status.code() }
    }

    /// Start a built app and hand over its answer to `GET path`.
    pub(crate) fn get(&self, outcome: &Outcome, path: &str) -> String {
        self.start(outcome).get(path, "")
    }

    /// Start `web` of a built app, and wait until it listens.
    pub(crate) fn start(&self, outcome: &Outcome) -> Running {
        let built = outcome.built();
        let work = TempDir::new("run");
        let lower = self.lower(&built.layers_run, Some(outcome.slug.path()));
        let port = testkit::unused_port();
        let mut command = self.enter(work.path(), &lower, 1000, &["start", "web"]);
        command.env("PORT", port.to_string()).env("HOST", "127.0.0.1").env("SLIPWAY_JOB", "host-1234");
        let log = File::create(work.path().join("log")).unwrap();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let mut job = Job(command.spawn().unwrap());
        wait_until("the app to listen", Duration::from_secs(60), || {
            if let Some(status) = job.0.try_wait().unwrap() {
                panic!("it ended with {status}: {}", fs::read_to_string(work.path().join("log")).unwrap());
            }
            TcpStream::connect(("127.0.0.1", port)).ok()
        });
        Running { _job: job, _work: work, port }
    }

    /// Run a one-off command in a built app; its output and exit code.
    pub(crate) fn command(&self, outcome: &Outcome, words: &[&str]) -> (String, Option<i32>) {
        let work = TempDir::new("run");
        let lower = self.lower(&outcome.built().layers_run, Some(outcome.slug.path()));
        let mut args = vec!["start", "--"];
        args.extend(words);
        let output = self.enter(work.path(), &lower, 1000, &args).stdin(Stdio::null()).output().unwrap();
        let text = [output.stdout, output.stderr].concat();
        (String::from_utf8_lossy(&text).into_owned(), output.status.code())
    }

    pub(crate) fn cache(&self) -> &Path {
        self.cache.path()
    }
}

/// Killed with everything in its namespaces when it goes out of sight.
struct Job(Child);

impl Drop for Job {
    fn drop(&mut self) {
        // The first process of the namespaces ends all others with it. It became another user, and since then no longer dies
        // with whoever started it.
        let pid = self.0.id();
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
        for child in children.split_whitespace() {
            let _ = Command::new("kill").args(["-9", child]).status();
        }
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// An app that listens, until this goes out of sight. The outcome that it was started from must stay as long.
pub(crate) struct Running {
    _job: Job,
    _work: TempDir,
    port: u16,
}

impl Running {
    /// Send a request for `path` with more headers, and leave its answer unread; the kernel keeps little of it.
    pub(crate) fn ask(&self, path: &str, headers: &str) -> TcpStream {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        setsockopt(&stream, sockopt::RcvBuf, &(16 << 10)).unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: app.test\r\nConnection: close\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        stream
    }

    pub(crate) fn get(&self, path: &str, headers: &str) -> String {
        let mut answer = Vec::new();
        self.ask(path, headers).read_to_end(&mut answer).unwrap();
        String::from_utf8_lossy(&answer).into_owned()
    }
}

pub(crate) struct Outcome {
    pub(crate) reply: BuildReply,
    pub(crate) told: String,
    pub(crate) slug: TempDir,
    pub(crate) code: Option<i32>,
}

impl Outcome {
    pub(crate) fn built(&self) -> &Built {
        match &self.reply {
            BuildReply::Built(built) => built,
            BuildReply::Failed(failure) => panic!("{}: {}\n{}", failure.code, failure.message, self.told),
        }
    }

    pub(crate) fn failure(&self) -> &BuildFailure {
        match &self.reply {
            BuildReply::Failed(failure) => failure,
            BuildReply::Built(built) => panic!("it was built: {built:?}"),
        }
    }
}
