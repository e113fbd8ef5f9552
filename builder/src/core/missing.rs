//! Advice for a build or a job whose output reports a missing program, library or header, or an unsuitable language version.
//!
//! To support another one, add a row to a table.

use types::app::Map;
use types::stack::{Language, PACKAGES, missing_program, version_settings};

use super::choice::Method;

/// Lines at the end of the output that are searched. Package managers print long reports after the cause.
const LINES_MAX: usize = 150;

/// Programs, and their package in Debian 13.
const PROGRAMS: &[(&str, &str)] = &[
    ("msgfmt msgmerge msgcat msguniq xgettext", "gettext"),
    ("envsubst", "gettext-base"),
    ("psql pg_dump pg_restore pg_isready createdb", "postgresql-client"),
    ("pg_config", "libpq-dev"),
    ("mysql mysqldump mysqladmin", "mariadb-client-compat"),
    ("mariadb mariadb-dump", "mariadb-client"),
    ("mysql_config mariadb_config", "libmariadb-dev-compat"),
    ("redis-cli", "redis-tools"),
    ("convert identify magick mogrify", "imagemagick"),
    ("gm", "graphicsmagick"),
    ("vips vipsthumbnail", "libvips-tools"),
    ("gs", "ghostscript"),
    ("pdftotext pdftoppm pdfinfo pdftocairo", "poppler-utils"),
    ("ffmpeg ffprobe", "ffmpeg"),
    ("tesseract", "tesseract-ocr"),
    ("exiftool", "libimage-exiftool-perl"),
    ("cwebp", "webp"),
    ("rsvg-convert", "librsvg2-bin"),
    ("dot", "graphviz"),
    ("soffice libreoffice", "libreoffice-nogui"),
    ("pdflatex", "texlive-latex-base"),
    ("chromium chromium-browser google-chrome", "chromium"),
    ("chromedriver", "chromium-driver"),
    ("gdal-config", "libgdal-dev"),
    ("ogr2ogr gdalinfo", "gdal-bin"),
    ("ssh scp ssh-keygen ssh-keyscan", "openssh-client"),
    ("gpg", "gnupg"),
    ("nc netcat", "netcat-openbsd"),
    ("dig nslookup", "bind9-dnsutils"),
    ("xz", "xz-utils"),
    ("cc gcc g++ c++", "build-essential"),
    ("autoreconf", "autoconf"),
    ("protoc", "protobuf-compiler"),
    ("supervisord", "supervisor"),
    ("nginx", "nginx-light"),
];

/// Programs whose package has the same name.
const SAME_NAME: &str = "autoconf automake bc bison brotli bzip2 clang cmake curl file flex git gifsicle jpegoptim jq make \
    optipng pandoc patch perl pkg-config pngquant qpdf rsync sox sqlite3 swig unzip wget zip zstd";

/// Programs that a buildpack installs.
const OF_BUILDPACKS: &[(&str, &str)] = &[
    ("node npm npx yarn pnpm", "nodejs"),
    ("python python3 pip pip3", "python"),
    ("ruby bundle gem", "ruby"),
    ("php composer", "php"),
    ("java javac mvn", "java"),
    ("go", "go"),
    ("cargo rustc", "rust"),
];

/// Words of a loader's or a compiler's message, in lower case; the library or the header; and its packages.
const LIBRARIES: &[(&str, &str, &str)] = &[
    ("libmagic", "libmagic", "libmagic1t64"),
    ("libvips|vips.so", "libvips", "libvips42t64"),
    ("pango|harfbuzz", "Pango", "libpangoft2-1.0-0 libpangocairo-1.0-0 libharfbuzz-subset0"),
    ("cairo.h|dependency \"cairo\"", "Cairo's header", "libcairo2-dev"),
    ("libcairo|\"cairo", "Cairo", "libcairo2"),
    ("mysql.h|mysql client|valid pkg-config name", "MySQL's header", "libmariadb-dev-compat"),
    ("libmariadb", "MySQL's client library", "libmariadb3"),
    ("lber.h|ldap.h|sasl.h", "LDAP's header", "libldap-dev libsasl2-dev"),
    ("magickwand", "ImageMagick", "imagemagick"),
    ("gdal library|libgdal", "GDAL", "gdal-bin"),
    ("geos library|libgeos", "GEOS", "libgeos-c1t64"),
    ("zbar", "ZBar", "libzbar0t64"),
    ("libodbc.so", "unixODBC", "libodbc2"),
    ("sql.h", "unixODBC's header", "unixodbc-dev"),
    ("sndfile", "libsndfile", "libsndfile1"),
    ("portaudio", "PortAudio", "portaudio19-dev"),
    ("'enchant'", "Enchant", "libenchant-2-2"),
    ("libnss3|libnspr4|libatk|libgbm|libasound|libcups", "a library of Chromium", "chromium"),
    ("libjemalloc", "jemalloc", "libjemalloc2"),
    ("libpq-fe.h", "PostgreSQL's header", "libpq-dev"),
    ("sqlite3.h", "SQLite's header", "libsqlite3-dev"),
    ("ffi.h", "libffi's header", "libffi-dev"),
    ("jpeglib.h|library files could not be found for jpeg", "libjpeg's header", "libjpeg-dev"),
    ("libxml/|libxslt/", "libxml2's header", "libxml2-dev libxslt1-dev"),
    ("xmlsec", "XMLSec's header", "libxmlsec1-dev"),
    ("curl/curl.h", "curl's header", "libcurl4-openssl-dev"),
    ("gssapi|krb5", "Kerberos' header", "libkrb5-dev"),
    ("graphviz/", "Graphviz's header", "libgraphviz-dev"),
    ("libclang", "libclang", "libclang-dev"),
    ("git executable", "git", "git"),
    ("is poppler installed", "Poppler", "poppler-utils"),
    ("tesseract is not installed", "Tesseract", "tesseract-ocr"),
];

/// Words, in lower case, that report something as absent.
const ABSENT: &str = "cannot open shared object|no such file|not found|not be found|not find|failed to find|unable to find|\
    cannot find|can't find|cannot load library|could not open library|no library called|is missing|not installed|\
    bad git executable|unable to get page count";

/// Words of an error, in lower case, and the newest version that does not have it.
const REMOVED: &[(&str, Language, &str)] = &[
    (
        "no module named 'distutils'|no module named 'imp'|no attribute 'impimporter'|.six.moves'",
        Language::Python,
        "3.11",
    ),
    (
        "no module named 'cgi'|no module named 'imghdr'|no module named 'audioop'|no module named 'pyaudioop'|\
         no module named 'crypt'|no module named 'pipes'|no module named 'telnetlib'|no module named 'lib2to3'",
        Language::Python,
        "3.12",
    ),
    ("'formatargspec'|'getargspec'|'asyncio' has no attribute 'coroutine'", Language::Python, "3.10"),
    ("' from 'collections'|module 'collections' has no attribute", Language::Python, "3.9"),
    ("err_ossl_evp_unsupported|node sass does not yet support", Language::Nodejs, "16"),
    ("slowbuffer|no such module: http_parser|util.isdate is not|util.isregexp is not", Language::Nodejs, "22"),
    (
        "not part of the default gems since ruby 3.4|not part of the default gems starting from ruby 3.4",
        Language::Ruby,
        "3.3",
    ),
    ("unsupported class file major version|jctree$jcimport does not have member", Language::Java, "17"),
];

/// Words, in lower case, that the required version follows.
const REQUIRED: &[(&str, Language)] = &[
    ("not in '>=", Language::Python),
    ("requires ruby version >= ", Language::Ruby),
    ("invalid target release: ", Language::Java),
    ("error: release version ", Language::Java),
    ("requires rustc ", Language::Rust),
];

fn has_any(line: &str, alternatives: &str) -> bool {
    alternatives.split('|').any(|words| line.contains(words))
}

fn row_of(table: &[(&str, &'static str)], program: &str) -> Option<&'static str> {
    table.iter().find(|(programs, _)| programs.split(' ').any(|one| one == program)).map(|(_, value)| *value)
}

/// The advice to install packages, in addition to those of the setting. `None` if the setting has them.
fn install(what: &str, packages: &str, method: Method, env: &Map) -> Option<String> {
    let listed = env.get(PACKAGES).map_or("", String::as_str).split([' ', ',', '\n']).filter(|name| !name.is_empty());
    let mut all = Vec::from_iter(listed);
    let new = Vec::from_iter(packages.split(' ').filter(|name| !all.contains(name)));
    all.extend(&new);
    match method {
        Method::Dockerfile => {
            Some(format!("{what} is missing: install it in the Dockerfile; Debian has it in {packages}"))
        }
        Method::Buildpacks if new.is_empty() => None,
        Method::Buildpacks => Some(format!(
            "{what} is missing: add {packages} to an Aptfile, or run `slipway env set {PACKAGES}={}`, and push again",
            all.join(",")
        )),
    }
}

fn for_program(line: &str, method: Method, env: &Map) -> Option<String> {
    let program = missing_program(line)?;
    if let Some(pack) = row_of(OF_BUILDPACKS, program).filter(|_| method == Method::Buildpacks) {
        let command = format!("slipway env set BUILDPACK_URL='{pack} LANGUAGE'");
        return Some(format!("{program} is missing: name its buildpack before the app's own, as in `{command}`"));
    }
    let package = row_of(PROGRAMS, program).or(SAME_NAME.split_whitespace().find(|name| *name == program))?;
    install(program, package, method, env)
}

fn for_library(line: &str, method: Method, env: &Map) -> Option<String> {
    let lower = line.to_ascii_lowercase();
    // Those messages are about a package of the language, or about a data file.
    if !has_any(&lower, ABSENT) || has_any(&lower, "no module named|cannot find module|no such file or directory: '") {
        return None;
    }
    let (_, what, packages) = LIBRARIES.iter().find(|(words, ..)| has_any(&lower, words))?;
    install(what, packages, method, env)
}

/// For a program or a library that no table has.
fn for_unknown(line: &str, env: &Map) -> Option<String> {
    let setting = format!("to an Aptfile or to the config variable {PACKAGES}");
    if let Some((before, _)) = line.split_once(": cannot open shared object") {
        let file = before.rsplit([' ', '/', '\'', '"', '(']).next()?;
        let (name, version) = file.strip_prefix("lib")?.split_once(".so")?;
        let is_plain =
            |text: &str| text.len() <= 40 && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-._".contains(c));
        // Debian's policy derives a package's name from the library's.
        let dash = if name.ends_with(|c: char| c.is_ascii_digit()) && !version.is_empty() { "-" } else { "" };
        let package =
            format!("lib{name}{dash}{}", version.trim_start_matches('.')).to_ascii_lowercase().replace('_', "-");
        let is_listed = env.get(PACKAGES).is_some_and(|listed| listed.contains(&package));
        return (is_plain(file) && !is_listed)
            .then(|| format!("{file} is missing: add its Debian package, probably {package}, {setting}"));
    }
    if let Some((header, _)) =
        line.split_once("fatal error: ").and_then(|(_, rest)| rest.split_once(".h: No such file"))
    {
        return Some(format!(
            "the header {:.60}.h is missing: add the Debian package that has it, whose name ends in -dev, {setting}",
            os::text::plain(header)
        ));
    }
    let is_program =
        has_any(line, ": command not found|sh: 1: |executable file not found|Cannot run program|spawn |env: ");
    let program = missing_program(line).filter(|_| is_program)?;
    Some(format!("{program} is missing: add it to the app's dependencies, or add its Debian package {setting}"))
}

fn for_version(line: &str) -> Option<String> {
    let lower = line.to_ascii_lowercase();
    let removed = REMOVED.iter().find(|(words, ..)| has_any(&lower, words));
    let (language, version) =
        removed.map(|(_, language, version)| (*language, (*version).to_owned())).or_else(|| {
            REQUIRED.iter().find_map(|(words, language)| {
                let text = lower.split_once(words)?.1.split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
                let version = types::stack::Version::parse(text.trim_end_matches('.'))?;
                Some((*language, version.cut(language.series_parts()).to_string()))
            })
        })?;
    let (title, setting) = (language.title(), version_settings(language)[0]);
    Some(format!(
        "this error depends on the version of {title}: run `slipway env set {setting}={version}`, and push again"
    ))
}

/// The advice for the last step of a build's log, and for its error, which ends with the output of a failed job.
pub(crate) fn advice(log: &str, error: &str, method: Method, env: &Map) -> Option<String> {
    let step = log.lines().rev().take_while(|line| !line.starts_with("----->"));
    let lines = Vec::from_iter(error.lines().rev().chain(step).take(LINES_MAX));
    let known =
        || lines.iter().find_map(|line| for_program(line, method, env).or_else(|| for_library(line, method, env)));
    if method == Method::Dockerfile {
        return known();
    }
    // The build job has better grounds for a version that it names itself.
    let has_version =
        Language::ALL.iter().any(|language| error.contains(&format!("set {}=", version_settings(*language)[0])));
    let version = || lines.iter().find_map(|line| for_version(line)).filter(|_| !has_version);
    version().or_else(known).or_else(|| lines.iter().find_map(|line| for_unknown(line, env)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advised(line: &str) -> String {
        let error = format!("web crashed\nlast output of job 1:\n  {line}\n  exiting");
        advice("", &error, Method::Buildpacks, &Map::new()).unwrap_or_default()
    }

    #[test]
    fn each_language_s_message_gets_its_package_or_its_version() {
        for (line, wanted) in [
            ("bin/post_compile: line 3: msgfmt: command not found", "SLIPWAY_PACKAGES=gettext`"),
            ("CommandError: Can't find msgfmt. Make sure you have GNU gettext tools", "=gettext`"),
            ("/bin/sh: 1: pdftotext: not found", "=poppler-utils`"),
            ("FileNotFoundError: [Errno 2] No such file or directory: 'ffprobe'", "=ffmpeg`"),
            ("Error: spawn /usr/bin/convert ENOENT", "=imagemagick`"),
            ("Errno::ENOENT: No such file or directory - gs (Errno::ENOENT)", "=ghostscript`"),
            (r#"exec: "git": executable file not found in $PATH"#, "=git`"),
            (r#"java.io.IOException: Cannot run program "dot": error=2, No such file or directory"#, "=graphviz`"),
            ("/usr/bin/env: \u{2018}node\u{2019}: No such file or directory", "BUILDPACK_URL='nodejs "),
            ("ImportError: failed to find libmagic.  Check your installation", "=libmagic1t64`"),
            ("Could not open library 'vips.so.42': vips.so.42: cannot open shared object file", "=libvips42t64`"),
            ("OSError: cannot load library 'libpango-1.0-0'", "=libpangoft2-1.0-0,"),
            ("Modules/common.h:15:10: fatal error: lber.h: No such file or directory", "=libldap-dev,libsasl2-dev`"),
            ("Exception: Can not find valid pkg-config name.", "=libmariadb-dev-compat`"),
            ("ImportError: libSDL2.so.0: cannot open shared object file: No such file", "probably libsdl2-0,"),
            ("a.c:1:10: fatal error: lz4.h: No such file or directory", "the header lz4.h"),
            ("bash: line 1: frobnicate: command not found", "frobnicate is missing"),
            ("ModuleNotFoundError: No module named 'cgi'", "PYTHON_VERSION=3.12`"),
            ("ERROR: Package 'a' requires a different Python: 3.13.1 not in '>=3.14'", "PYTHON_VERSION=3.14`"),
            ("code: 'ERR_OSSL_EVP_UNSUPPORTED'", "NODE_VERSION=16`"),
            ("Fatal error compiling: error: release version 25 not supported", "JAVA_VERSION=25`"),
        ] {
            assert!(advised(line).contains(wanted), "{line}: {}", advised(line));
        }
    }

    #[test]
    fn other_failures_get_no_advice() {
        for line in [
            "FileNotFoundError: [Errno 2] No such file or directory: 'settings.json'",
            "FileNotFoundError: [Errno 2] No such file or directory: '/app/pango/a'",
            "ModuleNotFoundError: No module named 'pyzbar'",
            "could not open the file: No such file or directory",
            "The file was not found",
            "bash: line 1: [SERVER_PROGRAM]: command not found",
            "FileNotFoundError: [Errno 2] No such file or directory: '[git]'",
            "sh: 1: [web.TOOL]: not found",
            "GET /favicon.ico: not found",
            "Collecting python-magic, which needs libmagic",
        ] {
            assert_eq!(advised(line), "", "{line}");
        }
    }

    #[test]
    fn advice_keeps_the_setting_and_fits_the_builder_and_the_last_step() {
        let env = |list: &str| Map::from([(PACKAGES.to_owned(), list.to_owned())]);
        let log = "-----> One\n  zip: command not found\n-----> Two\n  jq: command not found\n";
        let of = |log: &str, method, list| advice(log, "failed", method, &env(list)).unwrap_or_default();
        assert!(of(log, Method::Buildpacks, "ffmpeg git").contains("=ffmpeg,git,jq`"));
        assert!(of(log, Method::Dockerfile, "").ends_with("in the Dockerfile; Debian has it in jq"));
        assert_eq!(of(&format!("{log}-----> Three\n"), Method::Buildpacks, ""), "");
    }
}
