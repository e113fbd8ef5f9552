//! The contents of each layer, as plain values.

use host_types::stack::{Distribution, Language, Layer, LayerName};
use serde::Serialize;

/// Incremented when layers built by older recipes and scripts must be rebuilt.
pub(super) const RECIPE_VERSION: u32 = 1;

/// Maximum installed size of one app's packages.
pub const PACKAGES_KIB_MAX: u64 = 3 << 20;

/// The packages that a layer adds to its lower layers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recipe<'a> {
    /// Distribution packages, installed with their dependencies but without recommendations. `one|other` selects the
    /// first available.
    pub packages: Vec<&'a str>,
    /// Packages that are only unpacked, with their dependencies: their scripts do not run, and upper layers do not see
    /// them as installed. For many small packages that takes a third of the time.
    pub unpacked: &'a [&'a str],
    /// Packages that are unpacked without their dependencies.
    pub bare: &'a [&'a str],
    /// Locales, as `de_DE` or `en_*`.
    pub locales: Vec<&'a str>,
    /// Paths that are left out, besides documentation.
    pub exclude: &'a [&'a str],
}

/// Programs and libraries that apps take for granted, among them all that a manylinux wheel may link to.
const RUN: &[&str] = &[
    "ca-certificates",
    "curl",
    "libatomic1",
    "libexpat1",
    "libglib2.0-0t64",
    "libgomp1",
    "libice6",
    "libpq5",
    "libsm6",
    "libstdc++6",
    "libx11-6",
    "libxext6",
    "libxrender1",
    "libyaml-0-2",
    "media-types",
    "netbase",
    "procps",
    "tzdata",
    "tzdata-legacy",
];

/// The programs that the scripts of layers call. Packages do not declare a dependency on essential ones.
const TOOLS: &[&str] = &[
    "apt",
    "base-files",
    "base-passwd",
    "coreutils",
    "dash",
    "diffutils",
    "dpkg",
    "findutils",
    "grep",
    "gzip",
    "libc-bin",
    "mawk",
    "mount",
    "perl",
    "sed",
    "tar",
    "util-linux",
];

/// `libGL` for wheels that link to it. Its dependencies are drivers, which would double the layer.
const GL: &[&str] = &["libgl1", "libglvnd0", "libglx0"];

impl Recipe<'_> {
    /// The recipe of a layer. A runtime has no packages of the distribution.
    #[must_use]
    pub fn of(layer: &Layer, distribution: Distribution) -> Recipe<'_> {
        match layer {
            Layer::Named(LayerName::Run) if distribution == Distribution::Debian13 => {
                Recipe { packages: RUN.to_vec(), bare: GL, locales: vec!["en_*"], ..Recipe::default() }
            }
            // A new host waits for these two. The scripts of their packages would only set up services.
            Layer::Named(LayerName::Git) if distribution == Distribution::Debian13 => Recipe {
                unpacked: &["git", "openssh-server", "systemd-standalone-sysusers"],
                exclude: &["/usr/lib/*/perl/*", "/usr/lib/*/libperl*", "/usr/share/perl/*"],
                ..Recipe::default()
            },
            Layer::Named(LayerName::Static) if distribution == Distribution::Debian13 => {
                Recipe { unpacked: &["nginx-light"], ..Recipe::default() }
            }
            Layer::Named(name) => named(*name),
            Layer::Packages(wanted) => Recipe {
                packages: wanted.names().iter().map(String::as_str).collect(),
                locales: wanted.locales().iter().map(String::as_str).collect(),
                ..Recipe::default()
            },
            Layer::Runtime(_) | Layer::Postgres(_) => Recipe::default(),
        }
    }
}

/// npm comes as nearly four hundred packages of plain files. These directories, more than half of all files, belong to
/// bundlers and test tools that npm itself never loads.
const NPM_NEVER_LOADS: &[&str] = &[
    "/usr/share/nodejs/@types/*",
    "/usr/share/nodejs/@babel/*",
    "/usr/share/nodejs/@webassemblyjs/*",
    "/usr/share/nodejs/ast-types/*",
    "/usr/share/nodejs/caniuse-lite/*",
    "/usr/share/nodejs/core-js*",
    "/usr/share/nodejs/es-abstract/*",
    "/usr/share/nodejs/eslint/*",
    "/usr/share/nodejs/handlebars/*",
    "/usr/share/nodejs/jest-*",
    "/usr/share/nodejs/lodash-es/*",
    "/usr/share/nodejs/regenerate-unicode-properties/*",
    "/usr/share/nodejs/terser/*",
    "/usr/share/nodejs/web-streams-polyfill/*",
    "/usr/share/nodejs/webpack/*",
];

/// The compiler for queries, which is off, and the Perl of Debian's wrappers: two thirds of the layer.
const POSTGRES_NEVER_LOADS: &[&str] = &[
    "/usr/lib/*/libLLVM*",
    "/usr/lib/*/libz3*",
    "/usr/lib/postgresql/*/lib/bitcode/*",
    "/usr/lib/postgresql/*/lib/llvmjit*",
    "/usr/lib/*/perl/*",
    "/usr/share/perl/*",
    "/usr/share/i18n/*",
];

fn named(layer: LayerName) -> Recipe<'static> {
    let (packages, exclude): (&[&str], &[&str]) = match layer {
        // `usr-is-merged` instead of `usrmerge`, which would bring perl.
        LayerName::Run => (&["usr-is-merged", "ca-certificates", "tzdata", "netbase"], &[]),
        LayerName::Build => (
            &[
                "build-essential",
                "git",
                "curl",
                "pkg-config",
                "xz-utils",
                "unzip",
                "bzip2",
                "file",
                "jq",
                // For node-gyp.
                "python3",
                "apt",
                "libpq-dev",
                "libssl-dev",
                "libyaml-dev",
                "zlib1g-dev",
            ],
            &[],
        ),
        LayerName::Libraries => (&["libpq5", "libyaml-0-2"], &[]),
        LayerName::Python => (&["python3", "libpq5"], &[]),
        LayerName::PythonBuild => (&["python3-pip"], &[]),
        // Debian keeps ensurepip out of python3; third-party buildpacks make virtual environments.
        LayerName::PythonDev => (&["python3-dev", "python3-venv"], &[]),
        LayerName::Nodejs => (&["nodejs"], NPM_NEVER_LOADS),
        LayerName::Go => (&["golang-go"], &["/usr/share/go-*/test/*", "/usr/share/go-*/api/*"]),
        // Debian 12 keeps a current toolchain for its browsers.
        LayerName::Rust => (&["cargo-web|cargo"], &[]),
        LayerName::Ruby => (&["ruby", "ruby-bundler", "libpq5"], &[]),
        LayerName::RubyDev => (&["ruby-dev"], &[]),
        LayerName::Java => (&["default-jre-headless"], &[]),
        LayerName::JavaBuild => (&["default-jdk-headless", "maven"], &["/usr/lib/jvm/*/jmods/*"]),
        LayerName::Php => (
            &[
                "systemd-standalone-tmpfiles|systemd",
                "php-fpm",
                "php-bcmath",
                "php-curl",
                "php-gd",
                "php-intl",
                "php-mbstring",
                "php-mysql",
                "php-pgsql",
                "php-sqlite3",
                "php-xml",
                "php-zip",
                "composer",
                "apache2-bin",
                "unzip",
            ],
            &[],
        ),
        LayerName::Static => (&["nginx-light"], &[]),
        LayerName::Git => (&["git", "openssh-server"], &[]),
        LayerName::Postgres => (&["libpq5", "less"], POSTGRES_NEVER_LOADS),
        LayerName::Pgbouncer => (&["libcares2", "libevent-2.1-7t64|libevent-2.1-7", "less"], &[]),
        LayerName::Redis => (&["redis-tools"], &[]),
        LayerName::Mysql => (&[], &["/usr/bin/innochecksum", "/usr/bin/mariadb-check", "/usr/bin/mariadb-upgrade"]),
        LayerName::Installer | LayerName::Tools | LayerName::Restic => (&[], &[]),
    };
    let unpacked: &[&str] = match layer {
        LayerName::Nodejs => &["npm"],
        // Their scripts would make a database and a key that all datastores shared.
        LayerName::Postgres => &["postgresql", "pgbouncer"],
        LayerName::Redis => &["redis-server"],
        LayerName::Mysql => &["mariadb-server-core", "mariadb-backup"],
        LayerName::Installer => &["python3", "python3-pip-whl"],
        LayerName::Tools => TOOLS,
        LayerName::Restic => &["restic"],
        _ => &[],
    };
    let bare: &[&str] = match layer {
        // For `mariadb-dump` and `mariadb-tzinfo-to-sql`. The package's other programs would bring Perl.
        LayerName::Mysql => &["mariadb-client"],
        // Its dependencies would bring Perl, for scripts that are not used.
        LayerName::Pgbouncer => &["pgbouncer"],
        // It needs Python only for filters that are not used.
        LayerName::Tools => &["mmdebstrap"],
        _ => &[],
    };
    Recipe { packages: packages.to_vec(), unpacked, bare, exclude, ..Recipe::default() }
}

/// A runtime as packages of conda-forge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RuntimeRecipe {
    /// The package whose version is the runtime's.
    pub package: &'static str,
    /// Additional packages, in any compatible version.
    pub with: &'static [&'static str],
    /// Patterns of dependencies that are left out.
    pub without: &'static [&'static str],
    /// Patterns of the programs that are linked into `/usr/local/bin`. Others would hide the distribution's.
    pub programs: &'static [&'static str],
    /// Paths that are removed, besides documentation.
    pub exclude: &'static [&'static str],
}

/// The recipe of a language's runtimes.
#[must_use]
pub fn runtime(language: Language) -> RuntimeRecipe {
    let plain = |package, programs| RuntimeRecipe { package, programs, ..RuntimeRecipe::default() };
    match language {
        // Many pinned packages still import `pkg_resources`, which later versions of setuptools lack.
        Language::Python => RuntimeRecipe { with: &["pip", "setuptools <81"], ..plain("python", &["python*", "pip*"]) },
        Language::Nodejs => plain("nodejs", &["node", "npm", "npx", "corepack"]),
        Language::Ruby => plain("ruby", &["ruby", "gem", "bundle*", "rake", "irb", "erb"]),
        // The variant without a C compiler of its own. With the stack's, it compiles C too.
        Language::Go => RuntimeRecipe { exclude: &["go/test", "go/api"], ..plain("go-nocgo", &["go", "gofmt"]) },
        Language::Java => RuntimeRecipe {
            with: &["maven"],
            exclude: &["lib/jvm/jmods", "lib/jvm/lib/src.zip", "lib/jvm/demo"],
            ..plain("openjdk", &["ja*", "jcmd", "jstack", "jmap", "jshell", "keytool", "mvn"])
        },
        // The stack's compilers link its programs.
        Language::Rust => RuntimeRecipe {
            without: &[
                "gcc_impl_*",
                "binutils*",
                "ld_impl_*",
                "sysroot_*",
                "kernel-headers_*",
                "*-devel_*",
                "libsanitizer",
            ],
            ..plain("rust", &["cargo*", "rustc", "rustdoc", "rustfmt"])
        },
        Language::Bun => plain("bun", &["bun", "bunx"]),
        Language::Deno => plain("deno", &["deno"]),
    }
}
