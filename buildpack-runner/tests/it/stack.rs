//! The making of layers.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Command;

use testkit::TempDir;
use types::stack::{Distribution, LayerName};

use crate::job::Bench;
use ::stack::{StackError, StackOptions, all, ensure};

#[test]
fn root_layer_is_made_once_and_a_crash_leaves_nothing_half() {
    if !testkit::root::granted("root_layer_is_made_once_and_a_crash_leaves_nothing_half") {
        return;
    }
    let base = Bench::new().layer(&LayerName::Run.into());
    let dir = TempDir::new("stack");
    let top = base.dir.parent().unwrap();
    let status = Command::new("cp").arg("-a").arg(top).arg(dir.path()).status().unwrap();
    assert!(status.success());
    // What a maker that died has left.
    let work = dir.path().join("work-static");
    fs::create_dir_all(work.join("upper/etc")).unwrap();
    fs::write(work.join("upper/etc/half"), "").unwrap();
    fs::write(work.join("manifest.json"), "{}").unwrap();

    let options = StackOptions::of_host(dir.path().to_path_buf());
    let makers: Vec<_> = (0..2)
        .map(|i| {
            let options = options.clone();
            let make = move || {
                let mut told = Vec::new();
                let layer =
                    ensure(&options, &LayerName::Static.into(), &mut |text| told.push(text.to_owned())).unwrap();
                (layer, told)
            };
            os::thread::spawn(&format!("maker {i}"), make).unwrap()
        })
        .collect();
    let made: Vec<_> = makers.into_iter().map(|maker| maker.join().unwrap()).collect();
    assert_eq!(made[0].0, made[1].0);
    let told: Vec<&String> = made.iter().flat_map(|(_, told)| told).collect();
    assert_eq!(told.iter().filter(|text| text.contains("made in")).count(), 1, "{told:?}");
    let layer = &made[0].0;
    assert!(layer.dir.join("usr/sbin/nginx").is_file() && !layer.dir.join("etc/half").exists() && !work.exists());
    assert!(layer.manifest.packages.iter().any(|package| package.name == "nginx-light"));
    assert!(!layer.manifest.packages.iter().any(|package| package.name == "bash"), "that is in the layer below");
    assert_eq!(layer.manifest.on, [base.digest]);
    assert!(all(&options).contains(layer));
    // Neither the addresses of packages nor what apt keeps is a part of a layer.
    for gone in ["etc/apt", "var/lib/apt", "usr/sbin/policy-rc.d", "dev", "proc"] {
        assert!(!layer.dir.join(gone).exists(), "{gone}");
    }
}

#[test]
fn host_without_sources_is_told_so() {
    let dir = TempDir::new("stack");
    let mut options = StackOptions::of_host(dir.path().join("layers"));
    options.distribution = Distribution::Host;
    options.apt_dir = dir.path().join("apt");
    let failed = |options: &StackOptions| ensure(options, &LayerName::Run.into(), &mut |_| ()).unwrap_err();
    assert!(matches!(failed(&options), StackError::NoSources { .. }), "{}", failed(&options));
    options.os_release = dir.path().join("os-release");
    fs::write(&options.os_release, "ID=other\n").unwrap();
    assert!(matches!(failed(&options), StackError::System { .. }));
}

/// The options of a host that has neither Debian's sources nor its keys.
fn foreign_host(dir: &TempDir) -> StackOptions {
    let os_release = dir.path().join("os-release");
    fs::write(&os_release, "ID=ubuntu\nVERSION_CODENAME=jammy\n").unwrap();
    let absent = dir.path().join("absent");
    StackOptions {
        os_release,
        keyrings_dir: absent.clone(),
        apt_dir: absent,
        ..StackOptions::of_host(dir.path().join("layers"))
    }
}

#[test]
fn root_host_of_another_distribution_builds_layers_with_debians_own_tools() {
    if !testkit::root::granted("root_host_of_another_distribution_builds_layers_with_debians_own_tools") {
        return;
    }
    let dir = TempDir::new("stack");
    let options = foreign_host(&dir);
    let layer = ensure(&options, &"run:jq:@de_DE".to_owned().try_into().unwrap(), &mut |_| ()).unwrap();
    assert!(layer.dir.join("usr/bin/jq").is_file() && layer.dir.join("usr/lib/locale/de_DE.utf8").is_dir());
    assert_eq!(Vec::from_iter(all(&options).iter().map(|layer| layer.name.label())), ["packages", "run", "tools"]);
    assert!(!fs::read_to_string("/proc/self/mountinfo").unwrap().contains(dir.path().to_str().unwrap()));
}

#[test]
fn mirror_without_debians_signature_is_refused() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let dir = TempDir::new("stack");
    let mut options = foreign_host(&dir);
    options
        .operator_env
        .insert("DEBIAN_MIRROR".to_owned(), format!("http://me:secret@{}/debian", listener.local_addr().unwrap()));
    let mirror = os::thread::spawn("mirror", move || {
        let (mut stream, _) = listener.accept().unwrap();
        let head =
            Vec::from_iter(BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()));
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nCodename: trixie\nSHA256:\n").unwrap();
        head
    });
    let error = ensure(&options, &LayerName::Restic.into(), &mut |_| ()).unwrap_err().to_string();
    assert!(error.contains("InRelease is not signed by Debian's release key") && !error.contains("secret"), "{error}");
    assert!(mirror.unwrap().join().unwrap()[0].starts_with("GET /debian/dists/trixie/InRelease "));
    assert!(all(&options).is_empty());
}

#[test]
fn every_source_of_a_debian_host_is_tried_as_its_mirror() {
    let dir = TempDir::new("stack");
    let options = foreign_host(&dir);
    fs::write(&options.os_release, "ID=debian\nVERSION_CODENAME=trixie\n").unwrap();
    let port = testkit::unused_port();
    let sources =
        format!("deb http://127.0.0.1:{port}/vendor trixie main\ndeb http://127.0.0.2:{port}/debian trixie main\n");
    fs::create_dir_all(&options.apt_dir).unwrap();
    fs::write(options.apt_dir.join("sources.list"), sources).unwrap();
    let error = ensure(&options, &LayerName::Restic.into(), &mut |_| ()).unwrap_err().to_string();
    assert!(error.contains("127.0.0.1") && error.contains("and so is 127.0.0.2"), "{error}");
}
