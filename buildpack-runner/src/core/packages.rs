//! The Debian packages, locales and PHP extensions that an app requests.

use types::stack::{LayerName, Packages};
use types::text::unquote;

use super::project::{PlanError, Project};

/// Extensions that PHP itself or the `php` layer has.
const PHP_INCLUDED: &str = "bcmath calendar core ctype curl date dom exif ffi fileinfo filter ftp gd gettext hash iconv intl json libxml \
    mbstring mysqli mysqlnd opcache openssl pcntl pcre pdo pdo_mysql pdo_pgsql pdo_sqlite pgsql phar posix random readline reflection \
    session shmop simplexml sockets sodium spl sqlite3 standard sysvmsg sysvsem sysvshm tokenizer xml xmlreader xmlwriter xsl \
    zend-opcache zip zlib";

fn words(line: &str) -> impl Iterator<Item = &str> {
    unquote(line).split([' ', '\t', '\n', '\r', ',']).map(unquote).filter(|word| !word.is_empty())
}

/// Whether the `Aptfile` names other repositories or files, which only Heroku's apt buildpack installs.
#[must_use]
pub fn needs_apt_buildpack(project: &Project<'_>) -> bool {
    let lines = project.lines("Aptfile").unwrap_or_default();
    lines.iter().any(|(_, line)| line.starts_with(":repo:") || line.contains("://") || line.contains('='))
}

/// Add the packages of the `Aptfile`.
///
/// # Errors
/// Names the line that is not a package.
pub fn add_aptfile(project: &Project<'_>, packages: &mut Packages) -> Result<(), PlanError> {
    for (number, line) in project.lines("Aptfile")? {
        words(&line).try_for_each(|word| packages.add(&word.to_ascii_lowercase())).map_err(|why| {
            let advice = "for repositories, .deb files and fixed versions, add heroku-community/apt to .buildpacks";
            PlanError::Invalid(format!("Aptfile, line {number}: {why}\n{advice}"))
        })?;
    }
    Ok(())
}

/// Add the locales of `.locales`, and the packages and locales that the settings name.
///
/// # Errors
/// Names the line or the setting.
pub fn add_settings(project: &Project<'_>, packages: &mut Packages) -> Result<(), PlanError> {
    let invalid = |source: String| move |why| PlanError::Invalid(format!("{source}: {why}"));
    let setting = |name| words(project.setting(name).unwrap_or_default());
    let added = setting("SLIPWAY_PACKAGES").try_for_each(|word| packages.add(&word.to_ascii_lowercase()));
    added.map_err(invalid("SLIPWAY_PACKAGES".to_owned()))?;
    setting("SLIPWAY_LOCALES")
        .try_for_each(|word| packages.add_locale(word))
        .map_err(invalid("SLIPWAY_LOCALES".to_owned()))?;
    for (number, line) in project.lines(".locales")? {
        // The lines of /etc/locale.gen repeat the encoding.
        let mut locales = words(&line).filter(|word| !word.eq_ignore_ascii_case("UTF-8"));
        locales.try_for_each(|word| packages.add_locale(word)).map_err(invalid(format!(".locales, line {number}")))?;
    }
    Ok(())
}

/// The packages for the extensions that a PHP app and its locked dependencies require.
///
/// # Errors
/// If `composer.json` cannot be read.
pub fn php_extensions(project: &Project<'_>) -> Result<Packages, PlanError> {
    let (own, lock) = (project.json("composer.json")?, project.json("composer.lock")?);
    let locked = lock["packages"].as_array().map_or(&[][..], Vec::as_slice);
    let names = |field: &'static str| {
        let tables = [&own].into_iter().chain(locked).filter_map(move |package| package[field].as_object());
        tables
            .flat_map(|table| table.keys())
            .filter_map(|name| Some(name.to_ascii_lowercase().strip_prefix("ext-")?.to_owned()))
    };
    let provided: Vec<String> = names("provide").chain(PHP_INCLUDED.split_whitespace().map(str::to_owned)).collect();
    let mut packages = Packages::on(LayerName::Php);
    for extension in names("require").filter(|extension| !provided.contains(extension)) {
        let package = match extension.as_str() {
            "pdo_odbc" => "odbc",
            "pdo_dblib" => "sybase",
            "pdo_firebird" => "interbase",
            other => other,
        };
        let added = packages.add(&format!("php-{}", package.replace('_', "-")));
        added.map_err(|why| PlanError::Invalid(format!("composer.json: {why}")))?;
    }
    Ok(packages)
}

/// A line `PACKAGE: SOURCE` for each package of the `Aptfile` and of the setting.
#[must_use]
pub fn sources(project: &Project<'_>) -> Vec<String> {
    let file = project.lines("Aptfile").unwrap_or_default().into_iter();
    let lists = file.map(|(number, line)| (format!("Aptfile, line {number}"), line));
    let setting = project.setting("SLIPWAY_PACKAGES").map(|list| ("SLIPWAY_PACKAGES".to_owned(), list.to_owned()));
    let lines = |(source, list): (String, String)| {
        Vec::from_iter(
            words(&list).map(str::to_ascii_lowercase).map(|name| format!("{name}: {source} requires {name}")),
        )
    };
    lists.chain(setting).flat_map(lines).collect()
}
