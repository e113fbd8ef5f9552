//! What each layer is made of, as plain values.

use types::stack::LayerName;

/// Raised when a layer made by an older version of these recipes and scripts must be made anew.
pub(super) const RECIPE_VERSION: u32 = 1;

/// What a layer adds to the one below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recipe {
    /// Its name.
    pub layer: LayerName,
    /// Packages of the distribution; what they depend on comes along, what they recommend does not. `one|other` is the first that there is.
    pub packages: &'static [&'static str],
    /// Packages that are only unpacked, with what they depend on: none of their scripts runs, and the layers on top do
    /// not know of them. For many small packages that takes a third of the time.
    pub unpacked: &'static [&'static str],
    /// Paths that are left out, besides documentation.
    pub exclude: &'static [&'static str],
}

/// npm comes as nearly four hundred packages of plain files, and these folders of them, more than half of all files,
/// belong to bundlers and test tools that npm itself never loads.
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

/// The recipe of a layer.
#[must_use]
pub const fn recipe(layer: LayerName) -> Recipe {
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
        LayerName::Redis => (&["redis-tools"], &[]),
    };
    let unpacked: &[&str] = match layer {
        LayerName::Nodejs => &["npm"],
        // Their scripts would make a database and a key that all datastores shared.
        LayerName::Postgres => &["postgresql", "pgbouncer"],
        LayerName::Redis => &["redis-server"],
        _ => &[],
    };
    Recipe { layer, packages, unpacked, exclude }
}
