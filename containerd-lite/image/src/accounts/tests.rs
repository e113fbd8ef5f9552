use super::*;
use crate::archive::{self, TarLimits};

const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\nweb:x:101:102::/srv:/bin/sh\nodd\nbare:x:7:8\n";
const GROUP: &str = "root:x:0:\nstaff:x:50:web,other\nlog:x:51:other,web\nnone:x:52:\n";

fn layer(files: &[(&str, &str)]) -> Traces {
    let mut tar = tar::Builder::new(Vec::new());
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        if let Some(target) = text.strip_prefix("-> ") {
            header.set_entry_type(tar::EntryType::Symlink);
            header.set_size(0);
            tar.append_link(&mut header, name, target).unwrap();
            continue;
        }
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        tar.append_data(&mut header, name, text.as_bytes()).unwrap();
    }
    let mut traces = Traces::default();
    let bytes = tar.into_inner().unwrap();
    archive::read::<ArchiveError>(&mut &*bytes, TarLimits::STANDARD, |entry| traces.look(entry)).unwrap();
    traces
}

fn image(layers: &[&[(&str, &str)]]) -> Accounts {
    let mut accounts = Accounts::default();
    layers.iter().for_each(|files| accounts.add(layer(files)));
    accounts
}

#[test]
fn users_are_found_by_name_and_number() {
    let accounts = image(&[&[("etc/passwd", PASSWD), ("etc/group", GROUP)]]);
    for (text, uid, gid, home) in [
        ("", 0, 0, "/root"),
        ("root", 0, 0, "/root"),
        ("web", 101, 102, "/srv"),
        ("101", 101, 102, "/srv"),
        ("web:staff", 101, 50, "/srv"),
        ("web:7", 101, 7, "/srv"),
        ("4000", 4000, 0, "/"),
        ("4000:staff", 4000, 50, "/"),
        ("bare", 7, 8, "/"),
    ] {
        let groups = if matches!(text, "web" | "101") { vec![50, 51] } else { Vec::new() };
        assert_eq!(accounts.find(text).unwrap(), User { uid, gid, groups, home: home.into() }, "{text}");
    }
    assert_eq!(accounts.find("nobody").unwrap_err().file, "/etc/passwd");
    assert_eq!(accounts.find("web:nobody").unwrap_err().file, "/etc/group");
    assert_eq!(
        Accounts::default().find("65534").unwrap(),
        User { uid: 65534, gid: 0, groups: Vec::new(), home: "/".into() }
    );
}

#[test]
fn upper_layers_replace_and_hide_the_files() {
    let base: &[(&str, &str)] = &[("etc/passwd", PASSWD)];
    let knows = |above: &[(&str, &str)]| image(&[base, above]).find("web").map(|user| user.uid).ok();
    assert_eq!(knows(&[("srv/etc/passwd", "")]), Some(101));
    assert_eq!(knows(&[("etc/passwd", "web:x:9:9::/:\n")]), Some(9));
    for hidden in ["etc/.wh.passwd", "etc/.wh..wh..opq", ".wh.etc"] {
        assert_eq!(knows(&[(hidden, "")]), None, "{hidden}");
        // A whiteout means lower layers, wherever it stands.
        assert_eq!(knows(&[("etc/passwd", "web:x:9:9::/:\n"), (hidden, "")]), Some(9), "{hidden}");
    }
}

#[test]
fn links_to_the_files_are_followed_within_the_image() {
    let store: &[(&str, &str)] =
        &[("nix/store/a-passwd/etc/passwd", PASSWD), ("nix/store/b-nss/etc/passwd", "-> ../../a-passwd/etc/passwd")];
    let knows = |target: &str| image(&[store, &[("etc/passwd", target)]]).find("web").map(|user| user.uid).ok();
    assert_eq!(knows("-> /nix/store/b-nss/etc/passwd"), Some(101));
    assert_eq!(knows("-> ../../../nix/store/a-passwd/etc/passwd"), Some(101));
    assert_eq!([knows("-> passwd"), knows("-> /elsewhere/passwd")], [None, None]);
}
