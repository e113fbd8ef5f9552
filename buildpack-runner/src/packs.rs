//! The first-party buildpacks, which are embedded in the binary.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::core::pack::Pack;

macro_rules! pack {
    ($dir:literal $(, $more:literal)*) => {
        &[
            ("lib.sh", include_str!("../buildpacks/lib.sh")),
            ("bin/detect", include_str!(concat!("../buildpacks/", $dir, "/bin/detect"))),
            ("bin/compile", include_str!(concat!("../buildpacks/", $dir, "/bin/compile"))),
            ("bin/release", include_str!(concat!("../buildpacks/", $dir, "/bin/release"))),
            $(($more, include_str!(concat!("../buildpacks/", $dir, "/", $more))),)*
        ]
    };
}

/// Exit code of a first-party buildpack that needs compilers.
pub(crate) const WANTS_COMPILERS: i32 = 79;

/// Exit code of a first-party buildpack whose language version is unavailable.
pub(crate) const LACKS_VERSION: i32 = 81;

/// Write a buildpack's files to a directory.
pub(crate) fn unpack(pack: Pack, into: &Path) -> io::Result<()> {
    let files: &[(&str, &str)] = match pack {
        Pack::Python => pack!("python", "install.sh", "manifests.py", "bytecode.py"),
        Pack::Go => pack!("go"),
        Pack::Rust => pack!("rust"),
        Pack::Ruby => pack!("ruby", "databases.sh"),
        Pack::Java => pack!("java", "Trust.java", "Preload.java"),
        Pack::Php => pack!("php", "serve", "laravel.sh", "databases.php"),
        Pack::Nodejs => pack!("nodejs", "version.js", "prune.js", "preload.js"),
        Pack::Deno => pack!("deno"),
        Pack::Static => pack!("static"),
    };
    fs::create_dir_all(into.join("bin"))?;
    for (name, text) in files {
        let path = into.join(name);
        fs::write(&path, text)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}
