//! Small OCI images from lists of entries, and a registry to serve them.
//!
//! ```no_run
//! use testbed::images::{self, directory, file};
//!
//! let data = vec![directory("data").owner(1000, 1000), file("data/app.conf", "conf\n").mode(0o644)];
//! let config = serde_json::json!({ "Cmd": images::WEB, "User": "app" });
//! images::write_layout("/tmp/seeded".as_ref(), &[images::busybox(), data], &config);
//! ```

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tar::{EntryType, Header};

use crate::Cluster;

/// The command of a web server that serves `hello` from [`busybox`] on port 8080.
pub const WEB: [&str; 6] = ["httpd", "-f", "-p", "8080", "-h", "/www"];

/// The tag of the image in a layout that [`write_layout`] writes.
pub const TAG: &str = "1";

/// The programs of [`busybox`].
const APPLETS: &str = "sh httpd nc cat ls id echo sleep stat touch mkdir chown chmod kill wget env hostname df nslookup ps \
    rm cp mv ln test true false grep sed head tail wc find readlink ping printf seq sort tr date tar dd od sha256sum pwd";

/// One entry of a layer. Its name is written unchanged, so it may be absolute or invalid.
#[derive(Clone, Debug)]
pub struct Entry {
    name: String,
    kind: EntryType,
    content: Vec<u8>,
    target: String,
    mode: u32,
    uid: u64,
    gid: u64,
}

fn entry(name: &str, kind: EntryType, target: &str) -> Entry {
    Entry { name: name.to_owned(), kind, content: Vec::new(), target: target.to_owned(), mode: 0o755, uid: 0, gid: 0 }
}

/// A directory with mode 0755.
#[must_use]
pub fn directory(name: &str) -> Entry {
    entry(name, EntryType::Directory, "")
}

/// A file with mode 0755.
#[must_use]
pub fn file(name: &str, content: impl Into<Vec<u8>>) -> Entry {
    Entry { content: content.into(), ..entry(name, EntryType::Regular, "") }
}

/// A symbolic link.
#[must_use]
pub fn symlink(name: &str, target: &str) -> Entry {
    entry(name, EntryType::Symlink, target)
}

/// A hard link.
#[must_use]
pub fn hard_link(name: &str, target: &str) -> Entry {
    entry(name, EntryType::Link, target)
}

impl Entry {
    /// The entry with another mode.
    #[must_use]
    pub fn mode(self, mode: u32) -> Entry {
        Entry { mode, ..self }
    }

    /// The entry with another owner than root.
    #[must_use]
    pub fn owner(self, uid: u64, gid: u64) -> Entry {
        Entry { uid, gid, ..self }
    }
}

/// A base layer: Debian's static busybox, the users `root` and `app` (1000), and `/www/index.html`.
#[must_use]
pub fn busybox() -> Vec<Entry> {
    let mut entries = vec![
        directory("bin"),
        directory("etc"),
        directory("tmp").mode(0o1777),
        directory("www"),
        file("www/index.html", "hello\n").mode(0o644),
        file("etc/passwd", "root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n").mode(0o644),
        file("etc/group", "root:x:0:\napp:x:1000:\n").mode(0o644),
        file("bin/busybox", fs::read("/usr/bin/busybox").expect("the package busybox-static is installed")),
    ];
    entries.extend(APPLETS.split_whitespace().map(|name| symlink(&format!("bin/{name}"), "busybox")));
    entries
}

/// A layer with programs of this machine in `/usr/bin`, and the libraries that they need.
///
/// # Panics
/// If one is missing.
#[must_use]
pub fn programs(paths: &[&Path]) -> Vec<Entry> {
    let mut files = std::collections::BTreeMap::new();
    for path in paths {
        let libraries = crate::shell::sh("ldd", &[path.to_str().unwrap()]).ok();
        let libraries =
            libraries.split_whitespace().filter_map(|word| Some((word.strip_prefix('/')?.to_owned(), word.into())));
        files.extend(
            libraries.chain([(format!("usr/bin/{}", path.file_name().unwrap().display()), path.to_path_buf())]),
        );
    }
    files.into_iter().map(|(name, path)| file(&name, fs::read::<std::path::PathBuf>(path).unwrap())).collect()
}

/// The uncompressed tar of a layer.
#[must_use]
pub fn tar(entries: &[Entry]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for entry in entries {
        let mut header = Header::new_ustar();
        // The setters of the `tar` crate refuse the names that tests need.
        let fields = header.as_old_mut();
        let mut extended = Vec::new();
        for (key, text, field) in
            [("path", &entry.name, &mut fields.name), ("linkpath", &entry.target, &mut fields.linkname)]
        {
            let length = text.len().min(field.len());
            field[..length].copy_from_slice(&text.as_bytes()[..length]);
            if length < text.len() {
                extended.push((key, text.as_bytes()));
            }
        }
        builder.append_pax_extensions(extended).unwrap();
        header.set_entry_type(entry.kind);
        header.set_mode(entry.mode);
        header.set_uid(entry.uid);
        header.set_gid(entry.gid);
        header.set_mtime(0);
        header.set_size(entry.content.len() as u64);
        header.set_cksum();
        builder.append(&header, entry.content.as_slice()).unwrap();
    }
    builder.into_inner().unwrap()
}

/// Write an OCI layout with one image, tagged [`TAG`]. `config` is the image's `config` object, with keys such as `Cmd`.
pub fn write_layout(dir: &Path, layers: &[Vec<Entry>], config: &Value) {
    write_layout_of_tars(dir, &Vec::from_iter(layers.iter().map(|layer| tar(layer))), config);
}

/// Like [`write_layout`], from uncompressed tars.
pub fn write_layout_of_tars(dir: &Path, tars: &[Vec<u8>], config: &Value) {
    let blobs = dir.join("blobs/sha256");
    fs::create_dir_all(&blobs).unwrap();
    let put = |bytes: &[u8], kind: &str| {
        let digest: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
        fs::write(blobs.join(&digest), bytes).unwrap();
        let media_type = format!("application/vnd.oci.image.{kind}");
        json!({ "mediaType": media_type, "digest": format!("sha256:{digest}"), "size": bytes.len() })
    };
    let layers = Vec::from_iter(tars.iter().map(|tar| put(tar, "layer.v1.tar")));
    let diff_ids = Vec::from_iter(layers.iter().map(|layer| &layer["digest"]));
    let config = json!({
        "os": "linux",
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "config": config,
        "rootfs": { "type": "layers", "diff_ids": diff_ids },
    });
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": put(config.to_string().as_bytes(), "config.v1+json"),
        "layers": layers,
    });
    let mut manifest = put(manifest.to_string().as_bytes(), "manifest.v1+json");
    manifest["annotations"] = json!({ "org.opencontainers.image.ref.name": TAG });
    fs::write(dir.join("index.json"), json!({ "schemaVersion": 2, "manifests": [manifest] }).to_string()).unwrap();
    fs::write(dir.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#).unwrap();
}

/// Write an image and import it into the cluster as `name`, such as `web:1`.
pub fn import(cluster: &Cluster, name: &str, layers: &[Vec<Entry>], config: &Value) {
    let dir = cluster.path(&format!("layout-{}", name.replace(['/', ':'], "-")));
    write_layout(&dir, layers, config);
    let _ = cluster.slipway(&["image", "import", dir.to_str().unwrap(), "--name", name]).ok();
    fs::remove_dir_all(&dir).unwrap();
}

/// Debian's `docker-registry` on the loopback address of a cluster's host. It stops when it is dropped.
#[derive(Debug)]
pub struct Registry {
    child: Child,
    /// The port that the registry listens on.
    pub port: u16,
}

impl Registry {
    /// Start a registry without TLS or authentication.
    #[must_use]
    pub fn start(cluster: &Cluster) -> Registry {
        let config = cluster.path("registry.yml");
        let text = format!(
            "version: 0.1\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: 127.0.0.1:0\n  secret: x\n",
            cluster.path("registry").display()
        );
        fs::write(&config, text).unwrap();
        // The process that enters the namespaces is the registry's parent, and is the one that gets killed.
        let mut command = cluster.command("setpriv".as_ref());
        command.args(["--pdeathsig", "KILL", "docker-registry", "serve", config.to_str().unwrap()]);
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap());
        let mut line = String::new();
        let port = loop {
            line.clear();
            assert_ne!(log.read_line(&mut line).unwrap(), 0, "the registry ended");
            if let Some((_, rest)) = line.split_once("listening on 127.0.0.1:") {
                break rest.chars().take_while(char::is_ascii_digit).collect::<String>().parse().unwrap();
            }
        };
        os::thread::spawn("registry-log", move || std::io::copy(&mut log, &mut std::io::sink())).unwrap();
        Registry { child, port }
    }

    /// Copy the image of a layout from [`write_layout`] to `name`, such as `web:1`. Returns its full reference.
    #[must_use]
    pub fn push(&self, cluster: &Cluster, layout: &Path, name: &str) -> String {
        let reference = format!("localhost:{}/{name}", self.port);
        let from = format!("oci:{}:{TAG}", layout.display());
        let _ = cluster
            .inside("skopeo", &["copy", "--dest-tls-verify=false", &from, &format!("docker://{reference}")])
            .ok();
        reference
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
