//! Images: pulled from a registry inside the cluster's network, run, deployed, served, removed.

use testbed::images::Registry;
use testbed::shared::Shared;
use testbed::{Cluster, shell};

use crate::ANSWER;

/// Layouts of a web server as other tools make them, in two versions.
const MAKE: &str = r#"
set -e
umoci init --layout made
umoci new --image made:1
umoci unpack --rootless --image made:1 bundle
mkdir -p bundle/rootfs/bin bundle/rootfs/etc bundle/rootfs/srv
cp /usr/bin/busybox bundle/rootfs/bin/
echo 'web:x:101:102::/srv:/bin/sh' > bundle/rootfs/etc/passwd
echo first > bundle/rootfs/srv/index.html
echo old > bundle/rootfs/srv/gone
umoci repack --refresh-bundle --image made:1 bundle
echo second > bundle/rootfs/srv/index.html
rm bundle/rootfs/srv/gone
umoci repack --image made:2 bundle
for tag in 1 2; do
  umoci config --image made:$tag --config.user=web --config.workingdir=/srv --config.exposedports=8000/tcp \
    --config.env=COLOUR=image --config.entrypoint=/bin/busybox --config.cmd=httpd --config.cmd=-f --config.cmd=-p --config.cmd=8000
done
"#;

#[test]
fn shared_image_is_pulled_run_deployed_and_removed() {
    let cluster = Shared::take();
    let dir = cluster.path("images");
    std::fs::create_dir_all(&dir).unwrap();
    let out = shell::run(cluster.command("sh".as_ref()).args(["-c", MAKE]).current_dir(&dir));
    assert_eq!(out.code, 0, "{out}");
    let registry = Registry::start(&cluster);
    for (tag, compression) in [("1", "gzip"), ("2", "zstd")] {
        let from = format!("oci:{}:{tag}", dir.join("made").display());
        let to = format!("docker://localhost:{}/hello:{tag}", registry.port);
        let compression = format!("--dest-compress-format={compression}");
        let _ = cluster.inside("skopeo", &["copy", "--dest-tls-verify=false", &compression, &from, &to]).ok();
    }
    let first = format!("localhost:{}/hello:1", registry.port);
    let second = format!("localhost:{}/hello:2", registry.port);
    let out = cluster.slipway(&["image", "pull", &first]);
    assert!(out.code == 0 && out.stdout.contains(&format!("Pulled {first}")), "{out}");
    // Other tests have images in this cluster too.
    let listed = || {
        let mut all = cluster.json(&["image", "ls"]).as_array().unwrap().clone();
        all.retain(|one| [&first, &second].iter().any(|name| one["image"]["name"] == **name));
        all
    };
    assert_eq!(listed()[0]["image"]["ports"][0], 8000);

    let _ = cluster.slipway(&["create", "--no-remote", "pictures"]).ok();
    let run = |args: &[&str]| cluster.slipway(&[&["run", "--app", "pictures"][..], args].concat());
    // It is pulled for this.
    let out = run(&[
        "--image",
        &second,
        "--",
        "/bin/busybox",
        "sh",
        "-c",
        "/bin/busybox id -u; echo $COLOUR $HOME; ls; exit 7",
    ]);
    assert_eq!((out.code, out.stdout.as_str()), (7, "101\nimage /srv\nindex.html\n"), "{out}");

    let deploy = |name: &str| cluster.slipway(&["deploy", name, "--app", "pictures"]);
    let out = deploy(&first);
    assert_eq!(out.code, 0, "{out}");
    let _ = cluster.wait_answer("pictures", ANSWER);
    assert_eq!(cluster.get("pictures").unwrap().body, "first\n");
    let out = deploy(&second);
    assert_eq!(out.code, 0, "{out}");
    assert_eq!(cluster.get("pictures").unwrap().body, "second\n", "it has ended when no request goes to the old one");
    let _ = cluster.slipway(&["env", "set", "--app", "pictures", "COLOUR=green"]).ok();
    assert_eq!(run(&["/bin/busybox", "sh", "-c", "echo $COLOUR"]).ok(), "green\n", "the release's word counts");

    let used = cluster.slipway(&["image", "rm", &second]).failed();
    assert!(used.contains("is used by pictures v") && used.contains("(image_in_use)"), "{used}");
    let file = cluster.path("pictures.tar");
    let _ = cluster.slipway(&["export", "--app", "pictures", "-f", file.to_str().unwrap()]).ok();
    let _ = cluster.slipway(&["delete", "--yes", "--purge", "pictures"]).ok();
    for name in [&first, &second] {
        let _ = cluster.slipway(&["image", "rm", name]).ok();
    }
    assert_eq!(listed().len(), 0);
    // Its layers are in the file.
    let out = cluster.slipway(&["import", "-f", file.to_str().unwrap(), "--env", "COLOUR=red"]);
    assert_eq!(out.code, 0, "{out}");
    let _ = cluster.wait_answer("pictures", ANSWER);
    assert_eq!(cluster.get("pictures").unwrap().body, "second\n");
    let _ = cluster.slipway(&["delete", "--yes", "--purge", "pictures"]).ok();
    failures(&cluster, &registry);
}

/// What goes wrong says what to do.
fn failures(cluster: &Cluster, registry: &Registry) {
    let port = registry.port;
    let cases = [
        (format!("localhost:{port}/hello:none"), vec!["has no", "(image_not_found)"]),
        ("localhost:1/hello".to_owned(), vec!["localhost:1", "(registry_unreachable)"]),
        ("Not A Name".to_owned(), vec!["lower-case"]),
    ];
    for (name, words) in cases {
        let said = cluster.slipway(&["image", "pull", &name]).failed();
        for word in words {
            assert!(said.contains(word), "{name}: {word}:\n{said}");
        }
    }
}

#[test]
fn shared_image_from_a_file_needs_no_registry() {
    let cluster = Shared::take();
    let dir = cluster.path("files");
    std::fs::create_dir_all(&dir).unwrap();
    let out = shell::run(cluster.command("sh".as_ref()).args(["-c", MAKE]).current_dir(&dir));
    assert_eq!(out.code, 0, "{out}");
    let (from, file) = (format!("oci:{}:1", dir.join("made").display()), dir.join("hello.tar"));
    let _ = cluster.inside("skopeo", &["copy", &from, &format!("oci-archive:{}:1.0", file.display())]).ok();
    let out = cluster.slipway(&["image", "import", file.to_str().unwrap()]);
    assert!(out.code == 0 && out.stdout.contains("Imported hello:1.0"), "{out}");
    let _ = cluster.slipway(&["create", "--no-remote", "filed"]).ok();
    let out = cluster.slipway(&["deploy", "hello:1.0", "--app", "filed"]);
    assert_eq!(out.code, 0, "{out}");
    let _ = cluster.wait_answer("filed", ANSWER);
    let _ = cluster.slipway(&["delete", "--yes", "--purge", "filed"]).ok();
    let _ = cluster.slipway(&["image", "rm", "hello:1.0"]).ok();
}
