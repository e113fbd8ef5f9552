use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use host_types::job::FileSource;
use host_types::stack::{Distribution, LayerName};
use testkit::TempDir;

use super::clients::{HostClients, choose};
use super::manifest::{Package, added};
use super::recipe::Recipe;
use super::sources::{for_release, line, may_be_own, of_mirror, parse_deb822, parse_list};
use super::tree;

#[test]
fn sources_of_the_distribution_are_told_from_others() {
    let text = "# comment\n\
        deb http://mirror.test/debian bookworm main contrib # more\n\
        deb-src http://mirror.test/debian bookworm main\n\
        deb [arch=amd64 signed-by=/usr/share/keyrings/d.gpg] http://mirror.test/debian bookworm-updates main\n\
        deb http://sdk.test/apt sdk-bookworm main\n\
        deb cdrom:[disc]/ bookworm main\n\
        deb http://mirror.test/debian trixie main\n";
    let own: Vec<String> =
        parse_list(text).iter().filter(|source| may_be_own(source, "bookworm")).map(|s| line(s, None)).collect();
    assert_eq!(
        own,
        [
            "deb http://mirror.test/debian bookworm main contrib\n",
            "deb [arch=amd64 signed-by=/usr/share/keyrings/d.gpg] http://mirror.test/debian bookworm-updates main\n",
        ]
    );
}

#[test]
fn stack_comes_from_the_mirrors_of_the_host_or_from_the_one_that_is_named() {
    let lines = |sources: Vec<_>| sources.iter().map(|source| line(source, None)).collect::<String>();
    let host = "deb [signed-by=/k] http://a.test/debian bookworm main\ndeb http://b.test/s bookworm-security main\n";
    assert_eq!(lines(for_release(parse_list(host), "bookworm", "trixie")), host.replace("bookworm", "trixie"));
    assert_eq!(
        lines(of_mirror("http://m.test/debian/", None, "trixie")),
        "deb http://m.test/debian trixie main\ndeb http://m.test/debian trixie-updates main\n\
         deb http://m.test/debian-security trixie-security main\n"
    );
    assert_eq!(of_mirror("http://m.test", Some("http://s.test"), "trixie")[2].uri, "http://s.test");
}

#[test]
fn mirror_lists_and_proxies_of_apt_are_followed() {
    assert_eq!(
        super::sources::first_mirror("# http://no.test\n\nhttps://a.test/d\tpriority:1\n"),
        Some("https://a.test/d")
    );
    let settings =
        "Acquire::http \"\";\nAcquire::http::Proxy \"http://p.test:3142\";\nAcquire::https::proxy \"DIRECT\";\n";
    let proxies = ["http_proxy", "https_proxy", "no_proxy"].map(|name| super::sources::proxy(settings, name));
    assert_eq!(proxies, [Some("http://p.test:3142".to_owned()), None, None]);
}

#[test]
fn deb822_stanzas_become_lines_and_keys_become_files() {
    let text = "Types: deb deb-src\n# note\nURIs: http://a.test/debian http://b.test/debian\nSuites: jammy jammy-updates\n\
        Components: main universe\nSigned-By: /usr/share/keyrings/u.gpg\n\nEnabled: no\nTypes: deb\nURIs: http://c.test\n\
        Suites: jammy\nComponents: main\n\nTypes: deb\nURIs: http://d.test\nSuites: jammy\nComponents: main\nSigned-By:\n \
        -----BEGIN PGP PUBLIC KEY BLOCK-----\n .\n abc\n -----END PGP PUBLIC KEY BLOCK-----\n";
    let sources = parse_deb822(text);
    assert_eq!(sources.len(), 5);
    assert_eq!(
        line(&sources[1], None),
        "deb [signed-by=/usr/share/keyrings/u.gpg] http://a.test/debian jammy-updates main universe\n"
    );
    let key = sources[4].key.as_deref().expect("a key");
    assert_eq!(key, "-----BEGIN PGP PUBLIC KEY BLOCK-----\n\nabc\n-----END PGP PUBLIC KEY BLOCK-----\n");
    assert_eq!(line(&sources[4], Some("/k.asc")), "deb [signed-by=/k.asc] http://d.test jammy main\n");
}

#[test]
fn tree_digest_is_of_content_and_not_of_times() {
    let dir = TempDir::new("tree");
    let make = |name: &str| {
        let root = dir.path().join(name);
        fs::create_dir_all(root.join("a/b")).unwrap();
        fs::write(root.join("a/f"), "text").unwrap();
        symlink("f", root.join("a/l")).unwrap();
        root
    };
    let (one, two) = (make("one"), make("two"));
    let first = tree::read(&one).unwrap();
    assert_eq!(first, tree::read(&two).unwrap());
    assert_eq!((first.bytes, first.files), (4, 1));
    fs::set_permissions(two.join("a/f"), fs::Permissions::from_mode(0o755)).unwrap();
    assert_ne!(first.digest, tree::read(&two).unwrap().digest);
    fs::write(one.join("a/f"), "tex1").unwrap();
    assert_ne!(first.digest, tree::read(&one).unwrap().digest);
}

#[test]
fn every_layer_has_packages_and_the_manifest_lists_what_it_adds() {
    for layer in LayerName::ALL {
        assert_ne!(Recipe::of(&layer.into(), Distribution::CURRENT), Recipe::default(), "{layer}");
    }
    let package = |name: &str| Package { name: name.to_owned(), version: "1".to_owned() };
    assert_eq!(added("b 1\na 1\nc 1\n", &[package("b")]), [package("a"), package("c")]);
}

#[test]
fn only_idle_layers_of_packages_that_nothing_uses_are_pruned() {
    let dir = TempDir::new("prune");
    let options = super::StackOptions::of_host(dir.path().to_path_buf());
    let digest = |number: usize| number.to_string().repeat(64);
    for (number, (name, is_idle)) in
        [("run:idle", true), ("run:used", true), ("run:recent", false), ("python-3.13", true)].into_iter().enumerate()
    {
        let folder = dir.path().join(number.to_string());
        fs::create_dir_all(folder.join("fs")).unwrap();
        let manifest = serde_json::json!({ "version": 1, "name": name, "digest": digest(number), "system": "", "on": [],
            "packages": [], "bytes": 0, "files": 0, "millis": 0, "made_unix_millis": 0 });
        fs::write(folder.join("manifest.json"), manifest.to_string()).unwrap();
        if is_idle {
            fs::File::open(folder).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
    }
    super::prune(&options, None, &[digest(1).parse().unwrap()]).unwrap();
    assert_eq!(
        Vec::from_iter(super::all(&options).iter().map(|layer| layer.name.to_string())),
        ["run:used", "run:recent", "python-3.13"]
    );
}

#[test]
fn build_gets_mirrors_and_certificates_and_nothing_else_of_the_host() {
    let env = BTreeMap::from(
        [("PIP_INDEX_URL", "http://pip.test"), ("HTTPS_PROXY", "http://p.test"), ("SECRET", "s"), ("PATH", "/bin")]
            .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    let host = HostClients {
        env,
        pip: vec![
            "[global]\ncert = /etc/ca.crt\nindex-url = http://one.test\n[list]\nindex-url = http://no.test\n"
                .to_owned(),
            "[global]\nextra-index-url =\n    http://two.test\n    http://three.test\nfind-links = /opt/wheels\n"
                .to_owned(),
        ],
        npm: vec![
            "registry=http://npm.test\ncafile=/etc/ca.crt\n; note\n@corp:registry=http://corp.test\n\
             //corp.test/:_authToken=${TOKEN}\nscript-shell=/bin/zsh\n"
                .to_owned(),
        ],
        apt: "deb [signed-by=/k] http://apt.test a main\ndeb http://me:s@apt.test b main\n".to_owned(),
        go: "GOPROXY=http://go.test\nGOFLAGS=-mod=mod\n".to_owned(),
    };
    let settings = choose(&host);
    assert_eq!(settings.env["PIP_INDEX_URL"], "http://pip.test");
    assert_eq!(settings.env["GOPROXY"], "http://go.test");
    assert_eq!(settings.env["PIP_CERT"], "/etc/ssl/certs/ca-certificates.crt");
    assert!(!settings.env.contains_key("SECRET") && !settings.env.contains_key("PATH"));
    assert!(!settings.env.contains_key("GOFLAGS"));
    let text = |path: &str| {
        let file = settings.files.iter().find(|file| file.path == path).expect(path);
        match &file.source {
            FileSource::Text(text) => text.clone(),
            FileSource::CaBundle => String::new(),
        }
    };
    assert_eq!(
        text("/etc/pip.conf"),
        "[global]\nextra-index-url = \n    http://two.test\n    http://three.test\nindex-url = http://one.test\n"
    );
    assert_eq!(
        text("/etc/npmrc"),
        "//corp.test/:_authToken=${TOKEN}\n@corp:registry=http://corp.test\nregistry=http://npm.test\n"
    );
    assert_eq!(text("/etc/apt/sources.list"), "deb http://apt.test a main\n");
    assert_eq!(choose(&HostClients::default()).files.len(), 1);
}

#[test]
fn scripts_that_use_condas_client_end_before_the_interpreter_shuts_down() {
    let dir = TempDir::new("conda");
    for (name, text) in [
        ("runtimes.py", include_str!("conda.py")),
        ("installer.py", include_str!("postgres.py")),
        ("resolve.py", include_str!("resolve.py")),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let run = |statement: &str| {
        let program = format!("import atexit, os, runpy, sys, runtimes; atexit.register(os._exit, 99); {statement}");
        let mut python = std::process::Command::new("python3");
        let output = python.args(["-c", &program, "missing.json"]).current_dir(dir.path()).output().unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    assert_eq!(run("runtimes.run(lambda: print('done'))"), (Some(0), "done\n".to_owned()));
    assert_eq!(run("runtimes.run(lambda: sys.exit('no mirror'))"), (Some(1), "no mirror\n".to_owned()));
    for script in ["runtimes.py", "installer.py", "resolve.py"] {
        let (code, said) = run(&format!("runpy.run_path('{script}', run_name='__main__')"));
        assert!(code == Some(1) && said.contains("missing.json"), "{script}: {code:?} {said}");
    }
}
