//! Reads a static site's settings, and writes the configuration of nginx that its buildpack includes.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::path::Path;

use crate::app_files;
use crate::core::site::{Config, Site};
use crate::core::start;
use crate::failure::{Failure, FailureCode, at};
use crate::limits::RULES_BYTES_MAX;
use crate::output::Output;

fn refused(file: &str, cause: impl Display) -> Failure {
    Failure::new(FailureCode::CompileFailed, format!("{file}: {cause}"), "")
}

/// Write `.slipway/http.conf` and `.slipway/server.conf`; gives the directory that is served. `built` is for a site that a build has written.
pub(crate) fn configure(
    build: &Path,
    env: &BTreeMap<String, String>,
    built: Option<start::Site>,
    output: &mut Output<'_>,
) -> Result<String, Failure> {
    let variable = |name: &str| env.get(name).filter(|value| !value.is_empty()).cloned();
    let read = |name: &str| app_files::read_up_to(build, name, RULES_BYTES_MAX).map(Option::unwrap_or_default);
    let mut site = Site::default();
    site.read_static_json(&read("static.json")?).map_err(|cause| refused("static.json", cause))?;
    site.read_staticfile(&read("Staticfile")?).map_err(|cause| refused("Staticfile", cause))?;
    site.fallback = variable("NGINX_DEFAULT_REQUEST").or(site.fallback);
    let named = variable("NGINX_ROOT").or(site.root.clone());
    let root = root(
        build,
        if named.is_none() && built.is_some_and(|built| !built.is_source) { Some(build_output(build)?) } else { named },
    )?;
    if let Some(built) = built {
        let has = |page: &str| build.join(&root).join(page).is_file();
        let pages = [("200.html", true), ("__spa-fallback.html", true), ("index.html", built.is_single_page)];
        site.fallback = site
            .fallback
            .or(pages.into_iter().find(|(page, is_used)| *is_used && has(page)).map(|(page, _)| page.to_owned()));
    }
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
    let config = Config::new(&site, &format!("{}/{root}", build.display()));
    let dir = build.join(".slipway");
    fs::create_dir_all(&dir).map_err(at("create", &dir))?;
    for (name, text) in [("http.conf", config.http), ("server.conf", config.server)] {
        fs::write(dir.join(name), text).map_err(at("write", &dir.join(name)))?;
    }
    Ok(root)
}

/// The directory into which a build has written its pages.
fn build_output(build: &Path) -> Result<String, Failure> {
    let first =
        ["dist", "build/client", "build", "out", ".output/public", "_site", ".vitepress/dist", "docs/.vitepress/dist"];
    // Angular puts the project's name in between.
    let projects = fs::read_dir(build.join("dist"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| crate::files::lossy(&entry.file_name()));
    let nested = projects.flat_map(|name| [format!("dist/{name}/browser"), format!("dist/{name}")]);
    let mut dirs = first.map(str::to_owned).into_iter().chain(nested).chain(["public", "www"].map(str::to_owned));
    dirs.find(|dir| ["index.html", "200.html"].iter().any(|page| build.join(dir).join(page).is_file())).ok_or_else(|| {
        let what = "the app has no start command, and its build produced no index.html in dist, build, out or public";
        Failure::new(FailureCode::NoWeb, what, "set the document root with `slipway env set NGINX_ROOT=DIRECTORY`,\nor a server with `slipway env set SLIPWAY_START_COMMAND=COMMAND`")
    })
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
        let cause = format!("{named:?} is not a directory in the app: use a path relative to the repository root");
        return Err(refused("root", cause));
    }
    if !build.join(&root).is_dir() {
        return Err(refused("root", format!("the directory {root} does not exist: commit it, or set another one")));
    }
    Ok(root)
}
