//! The Debian packages that an app needs without listing them, mostly because Heroku's stack has them.
//!
//! To support another dependency or program, add a row to one of the two tables.

use super::dependencies;
use super::pack::Pack;
use super::project::{Project, has_word};

/// A language; dependencies in it; the packages that they need to run; and the packages that they also need to be built.
const DEPENDENCIES: &[(Pack, &str, &str, &str)] = &[
    (Pack::Python, "python-magic file-magic", "libmagic1t64", ""),
    (Pack::Python, "pyvips", "libvips42t64", ""),
    (Pack::Python, "weasyprint django-weasyprint flask-weasyprint", PANGO, ""),
    (Pack::Python, "cairocffi cairosvg", "libcairo2", ""),
    (Pack::Python, "pycairo rlpycairo", "libcairo2", "libcairo2-dev"),
    (Pack::Python, "mysqlclient flask-mysqldb mariadb", "libmariadb3", "libmariadb-dev-compat"),
    (Pack::Python, "python-ldap django-auth-ldap flask-simpleldap bonsai", "", "libldap-dev libsasl2-dev"),
    (Pack::Python, "gssapi pykerberos", "", "libkrb5-dev"),
    (Pack::Python, "pylibmc", "libmemcached11t64", "libmemcached-dev"),
    (Pack::Python, "wand", "imagemagick", ""),
    (Pack::Python, "ghostscript", "ghostscript", ""),
    (Pack::Python, "pdf2image", "poppler-utils", ""),
    (Pack::Python, "pytesseract", "tesseract-ocr", ""),
    (Pack::Python, "pyzbar", "libzbar0t64", ""),
    (Pack::Python, "pyodbc", "libodbc2", ""),
    (Pack::Python, "python-gnupg", "gnupg", ""),
    (Pack::Ruby, "mysql2", "libmariadb3", "libmariadb-dev-compat"),
    (Pack::Ruby, "ruby-vips image_processing", "libvips42t64", ""),
    (Pack::Ruby, "mini_magick", "imagemagick", ""),
    (Pack::Ruby, "paperclip kt-paperclip", "imagemagick file", ""),
    (Pack::Ruby, "rmagick", "imagemagick", "libmagickwand-dev"),
    (Pack::Ruby, "ruby-filemagic", "libmagic1t64", "libmagic-dev"),
    (Pack::Ruby, "mimemagic", "shared-mime-info", ""),
    (Pack::Ruby, "pango", PANGO, "libpango1.0-dev"),
    (Pack::Ruby, "cairo", "libcairo2", "libcairo2-dev"),
    (Pack::Ruby, "ruby-ldap", "", "libldap-dev libsasl2-dev"),
    (Pack::Ruby, "charlock_holmes", "libicu76", "libicu-dev"),
    (Pack::Ruby, "idn-ruby", "libidn12", "libidn-dev"),
    (Pack::Ruby, "curb patron", "", "libcurl4-openssl-dev"),
    (Pack::Ruby, "rbnacl", "libsodium23", ""),
    (Pack::Ruby, "rugged", "", "cmake"),
    (Pack::Nodejs, "gm imagemagick", "imagemagick", ""),
    (Pack::Nodejs, "node-poppler pdf-to-text", "poppler-utils", ""),
    (Pack::Php, "jcupitt/vips", "libvips42t64", ""),
    (Pack::Php, "spatie/pdf-to-text", "poppler-utils", ""),
    (Pack::Php, "spatie/pdf-to-image", "ghostscript", ""),
    (Pack::Go, "github.com/h2non/bimg github.com/davidbyttow/govips/v2", "libvips42t64", "libvips-dev"),
    (Pack::Rust, "mysqlclient-sys", "libmariadb3", "libmariadb-dev-compat"),
];

const PANGO: &str = "libpangoft2-1.0-0 libpangocairo-1.0-0 libharfbuzz-subset0 fonts-dejavu-core";

/// Programs that commands and scripts take for granted, and their package.
const PROGRAMS: &[(&str, &str)] = &[
    ("msgfmt msgmerge msgcat msguniq xgettext", "gettext"),
    ("envsubst", "gettext-base"),
    ("psql pg_isready", "postgresql-client"),
    ("wget", "wget"),
    ("zip", "zip"),
    ("unzip", "unzip"),
    ("xz", "xz-utils"),
    ("bzip2", "bzip2"),
    ("jq", "jq"),
    ("git", "git"),
    ("make", "make"),
    ("rsync", "rsync"),
    ("ssh scp ssh-keygen ssh-keyscan", "openssh-client"),
    ("gpg", "gnupg"),
    ("convert identify magick mogrify", "imagemagick"),
    ("gs", "ghostscript"),
    ("pdftotext pdftoppm pdfinfo", "poppler-utils"),
    ("cmake", "cmake"),
    ("autoconf autoreconf", "autoconf"),
    ("automake aclocal", "automake"),
    ("libtoolize", "libtool"),
    ("bison", "bison"),
];

/// The programs of the layer `build`.
const BUILD_TOOLS: &str = "cc gcc g++ c++ make git patch pkg-config pg_config xz unzip bzip2 file jq perl python3";

/// Shell words after which a command begins.
const PREFIXES: &str = "! if then else elif while until do exec time env";

/// Packages, and the reason for them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// The dependency or the program.
    pub cause: String,
    /// The packages of the build and of the app's jobs.
    pub run: Vec<&'static str>,
    /// The packages of the build alone.
    pub build: Vec<&'static str>,
}

fn lists(list: &str, name: &str) -> bool {
    list.split(' ').any(|one| one == name)
}

/// Whether the layer `build` has this program.
#[must_use]
pub fn is_build_tool(program: &str) -> bool {
    lists(BUILD_TOOLS, program)
}

/// The package of a program that is installed on demand.
#[must_use]
pub fn package_of(program: &str) -> Option<&'static str> {
    PROGRAMS.iter().find(|(programs, _)| lists(programs, program)).map(|(_, package)| *package)
}

/// Whether [`package_of`] gives this package for any program.
#[must_use]
pub fn is_on_demand(package: &str) -> bool {
    PROGRAMS.iter().any(|(_, known)| *known == package)
}

/// The programs that shell commands run.
pub fn programs(commands: &str) -> impl Iterator<Item = &str> {
    let simple = commands.lines().flat_map(|line| types::text::uncommented(line).split([';', '&', '|', '(', '`']));
    let first =
        simple.filter_map(|one| one.split_whitespace().find(|word| !lists(PREFIXES, word) && !word.contains('=')));
    // Django's command runs msgfmt.
    first.chain(has_word(commands, "compilemessages").then_some("msgfmt"))
}

/// Commands, followed by the app's shell scripts that they name.
#[must_use]
pub fn with_scripts(project: &Project<'_>, commands: &str) -> String {
    let named = commands.split([' ', '\t', '\n', ';', '&', '"', '\'']).map(|word| word.trim_start_matches("./"));
    let mut all = commands.to_owned();
    for name in std::collections::BTreeSet::from_iter(named) {
        let text = project.source(name);
        let is_shell = |line: &str| line.starts_with("#!") && (has_word(line, "sh") || has_word(line, "bash"));
        if name.ends_with(".sh") || name.ends_with("_compile") || text.lines().next().is_some_and(is_shell) {
            all = all + "\n" + &text;
        }
    }
    all
}

/// The needs of the app's dependencies in these languages, and of the commands of its jobs and of its build.
#[must_use]
pub fn needs(project: &Project<'_>, packs: &[Pack], (jobs, build): (&str, &str)) -> Vec<Need> {
    let mut needs = Vec::new();
    for pack in packs {
        let names = dependencies::names(project, *pack);
        for (_, known, run, build) in DEPENDENCIES.iter().filter(|row| row.0 == *pack) {
            let Some(cause) = known.split(' ').find(|name| names.contains(*name)) else { continue };
            let [run, build] = [*run, *build].map(|list| list.split_whitespace().collect());
            needs.push(Need { cause: cause.to_owned(), run, build });
        }
    }
    let of_jobs = programs(jobs).filter_map(|program| {
        Some(Need { cause: program.to_owned(), run: vec![package_of(program)?], build: Vec::new() })
    });
    let of_build = programs(build).filter(|program| !is_build_tool(program)).filter_map(|program| {
        Some(Need { cause: program.to_owned(), run: Vec::new(), build: vec![package_of(program)?] })
    });
    for need in of_jobs.chain(of_build) {
        if !needs.iter().any(|other| other.cause == need.cause) {
            needs.push(need);
        }
    }
    needs
}

#[cfg(test)]
mod tests {
    use types::stack::{LayerName, Packages};

    use super::*;

    #[test]
    fn every_package_of_the_tables_has_a_valid_name() {
        let lists = DEPENDENCIES.iter().flat_map(|row| [row.2, row.3]).chain(PROGRAMS.iter().map(|row| row.1));
        for name in lists.flat_map(str::split_whitespace) {
            Packages::on(LayerName::Run).add(name).unwrap();
        }
    }

    #[test]
    fn only_the_first_word_of_a_command_is_a_program() {
        let script = "until PGUSER=a psql -c ''; do echo zip it; done # wget\nx=$(jq .a) && exec serve --convert";
        assert_eq!(Vec::from_iter(programs(script)), ["psql", "echo", "done", "jq", "serve"]);
    }
}
