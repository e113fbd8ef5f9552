//! A signed security archive of Debian 13 with one package, which takes the place of a package of the base layer.

use std::fs;

use crate::cluster::{Held, Options};
use crate::{Cluster, shell};

const PORT: u16 = 8700;

/// The file that a job has from that package.
pub const FIX_FILE: &str = "/etc/planted-fix";

/// Builds the package with the version `$1` and the text `$2`, if there is a version, and signs the lists.
const PUBLISH: &str = r#"
export GNUPGHOME=$PWD/gnupg
trap 'gpgconf --kill gpg-agent' EXIT
[ -d gnupg ] || { mkdir -m 700 gnupg; gpg --batch --passphrase '' --quick-generate-key mirror ed25519 sign; gpg --armor --export >key.asc; }
arch=$(dpkg --print-architecture) suite=archive/dists/trixie-security
mkdir -p archive/pool "$suite/main/binary-$arch"
: >Packages
if [ -n "$1" ]; then
    mkdir -p package/DEBIAN package/etc
    printf %s "$2" >package/etc/planted-fix
    printf 'Package: hostname\nVersion: %s\nArchitecture: %s\nEssential: yes\nMaintainer: test\nDescription: a fix\n' "$1" "$arch" >package/DEBIAN/control
    file=pool/hostname_$1_$arch.deb
    dpkg-deb --root-owner-group -Zxz --build package "archive/$file"
    cat package/DEBIAN/control >Packages
    printf 'Filename: %s\nSize: %s\nSHA256: %s\n' "$file" "$(wc -c <"archive/$file")" "$(sha256sum <"archive/$file" | cut -c-64)" >>Packages
fi
cp Packages "$suite/main/binary-$arch/"
printf 'Origin: Debian\nSuite: trixie-security\nCodename: trixie-security\nDate: %s\nArchitectures: %s\nComponents: main\nSHA256:\n %s %s %s\n' \
    "$(date -Ru)" "$arch" "$(sha256sum <Packages | cut -c-64)" "$(wc -c <Packages)" "main/binary-$arch/Packages" |
    gpg --batch --clearsign >"$suite/InRelease"
"#;

/// The archive, on a machine of its own.
#[derive(Debug)]
pub struct Mirror {
    server: Option<Held>,
    /// The machine.
    pub machine: Cluster,
}

impl Mirror {
    /// Start it, without a package.
    #[must_use]
    pub fn start() -> Mirror {
        let mut mirror =
            Mirror { server: None, machine: Cluster::make(Options { is_blank: true, ..Options::default() }) };
        mirror.publish("", "");
        mirror.serve(true);
        mirror
    }

    /// Offer a version of the package, whose [`FIX_FILE`] has this text.
    ///
    /// # Panics
    /// If it cannot be built or signed.
    pub fn publish(&self, version: &str, text: &str) {
        let mut command = std::process::Command::new("sh");
        let _ =
            shell::run(command.args(["-ec", PUBLISH, "sh", version, text]).current_dir(self.machine.path("home"))).ok();
    }

    /// Start or stop its server.
    ///
    /// # Panics
    /// If it does not start.
    pub fn serve(&mut self, is_up: bool) {
        self.server = None;
        if is_up {
            let archive = self.machine.path("home/archive").display().to_string();
            self.server = Some(self.machine.hold(&["python3", "-m", "http.server", "-d", &archive, &PORT.to_string()]));
            let is_listening =
                || self.machine.net.connect(self.machine.address(PORT), std::time::Duration::from_secs(1)).ok();
            drop(testkit::wait_until("the mirror", crate::scenario::pg::PATIENCE, is_listening));
        }
    }

    /// Add it to the apt sources of a host, until the host's next power cut.
    ///
    /// # Panics
    /// If this machine runs no Debian.
    pub fn connect(&self, host: &Cluster) {
        let release = fs::read_to_string("/etc/os-release").unwrap();
        let codename = release.lines().find_map(|line| line.strip_prefix("VERSION_CODENAME=")).unwrap();
        let key = fs::read_to_string(self.machine.path("home/key.asc")).unwrap();
        let key = String::from_iter(key.lines().map(|line| format!(" {}\n", if line.is_empty() { "." } else { line })));
        let dir = host.path("sources.list.d").display().to_string();
        let _ = shell::sh("cp", &["-rT", "/etc/apt/sources.list.d", &dir]).ok();
        let address = self.machine.address(PORT);
        let source = format!(
            "Types: deb\nURIs: http://{address}\nSuites: {codename}-security\nComponents: main\nSigned-By:\n{key}"
        );
        fs::write(format!("{dir}/planted.sources"), source).unwrap();
        let _ = host.inside("mount", &["--bind", &dir, "/etc/apt/sources.list.d"]).ok();
    }
}
