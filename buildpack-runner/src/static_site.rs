//! Reads a static site's settings, and writes the configuration of nginx that its buildpack includes.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::path::Path;

use types::stack::APP_DIR;

use crate::app_files;
use crate::core::site::{Config, Site};
use crate::failure::{Failure, FailureCode, at};
use crate::limits::RULES_BYTES_MAX;
use crate::output::Output;

fn refused(file: &str, cause: impl Display) -> Failure {
    Failure::new(FailureCode::CompileFailed, format!("{file}: {cause}"), "")
}

/// Write `.slipway/http.conf` and `.slipway/server.conf`; gives the directory that is served.
pub(crate) fn configure(
    build: &Path,
    env: &BTreeMap<String, String>,
    output: &mut Output<'_>,
) -> Result<String, Failure> {
    let variable = |name: &str| env.get(name).filter(|value| !value.is_empty()).cloned();
    let read = |name: &str| app_files::read_up_to(build, name, RULES_BYTES_MAX).map(Option::unwrap_or_default);
    let mut site = Site::default();
    site.read_static_json(&read("static.json")?).map_err(|cause| refused("static.json", cause))?;
    site.read_staticfile(&read("Staticfile")?).map_err(|cause| refused("Staticfile", cause))?;
    site.fallback = variable("NGINX_DEFAULT_REQUEST").or(site.fallback);
    let root = root(build, variable("NGINX_ROOT").or(site.root.clone()))?;
    // The files in the served directory are read last, and so take precedence.
    for prefix in [String::new()].into_iter().chain((root != ".").then(|| format!("{root}/"))) {
        let file = format!("{prefix}_headers");
        site.read_headers(&file, &read(&file)?).map_err(|cause| refused(&file, cause))?;
        let file = format!("{prefix}_redirects");
        site.read_redirects(&file, &read(&file)?).map_err(|cause| refused(&file, cause))?;
    }
    let exists = |page: &String| build.join(&root).join(page.trim_start_matches('/')).is_file();
    if let Some(page) = site.error_page.take_if(|page| !exists(page)) {
        site.warnings.push(format!("static.json, error_page: there is no {page} in {root}"));
    }
    site.error_page = site.error_page.or(Some("404.html".to_owned()).filter(exists));
    site.warnings.iter().for_each(|warning| output.warn(&os::text::printable(warning, 300)));
    let config = Config::new(&site, &format!("{APP_DIR}/{root}"));
    let dir = build.join(".slipway");
    fs::create_dir_all(&dir).map_err(at("create", &dir))?;
    for (name, text) in [("http.conf", config.http), ("server.conf", config.server)] {
        fs::write(dir.join(name), text).map_err(at("write", &dir.join(name)))?;
    }
    Ok(root)
}

/// The directory that is served, relative to the top of the app.
fn root(build: &Path, named: Option<String>) -> Result<String, Failure> {
    let Some(named) = named else {
        let of_heroku =
            (build.join("static.json").is_file() && build.join("public_html").is_dir()).then_some("public_html");
        let with_index =
            [".", "public", "public_html", "www"].into_iter().find(|dir| build.join(dir).join("index.html").is_file());
        return Ok(of_heroku.or(with_index).unwrap_or(".").to_owned());
    };
    let parts: Vec<&str> = named.trim().split(['/', '\\']).filter(|part| !matches!(*part, "" | ".")).collect();
    let root = if parts.is_empty() { ".".to_owned() } else { parts.join("/") };
    let is_plain = root.chars().all(|c| c.is_alphanumeric() || " ._-/@+".contains(c)) && !root.starts_with('-');
    if !is_plain || parts.contains(&"..") || named.trim().starts_with('/') {
        let cause = format!("{named:?} is not a directory of the app: name one relative to the top of the repository");
        return Err(refused("root", cause));
    }
    if !build.join(&root).is_dir() {
        return Err(refused("root", format!("the folder {root} is not there: commit it, or name another one")));
    }
    Ok(root)
}
