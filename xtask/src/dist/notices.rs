//! The third-party code in a binary: licence notices from the crates' own files, and a list for programs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::Deserialize;

use super::{output, source, workspace};

/// Prefixes of the names of licence files, in lower case.
const LICENCE_FILES: [&str; 6] = ["license", "licence", "copying", "copyright", "notice", "unlicense"];

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
pub(super) struct Package {
    name: String,
    version: String,
    license: Option<String>,
    authors: Vec<String>,
    /// None for the crates of this workspace.
    source: Option<String>,
    manifest_path: PathBuf,
}

/// The libraries that are linked besides crates, with their licences.
const LIBRARIES: [(&str, &str); 3] = [
    ("rust-std", "MIT OR Apache-2.0"),
    ("glibc", "LGPL-2.1-or-later"),
    ("libgcc", "GPL-3.0-or-later WITH GCC-exception-3.1"),
];

/// A bill of materials in the format CycloneDX, without the time and the serial number that would differ between builds.
pub(super) fn components(version: &str, crates: &[Package]) -> String {
    let library = |name: &str, license: &str| {
        // Old crates separate alternatives with a slash.
        let license = Vec::from_iter(license.split('/').map(str::trim)).join(" OR ");
        serde_json::json!({ "type": "library", "name": name, "licenses": [{ "expression": license }] })
    };
    let of_crate = |package: &Package| {
        let mut component = library(&package.name, package.license.as_deref().unwrap_or_default());
        component["version"] = package.version.clone().into();
        component["purl"] = format!("pkg:cargo/{}@{}", package.name, package.version.replace('+', "%2B")).into();
        component
    };
    let components = Vec::from_iter(
        LIBRARIES.map(|(name, license)| library(name, license)).into_iter().chain(crates.iter().map(of_crate)),
    );
    let own = serde_json::json!({ "type": "application", "name": "slipway", "version": version, "licenses": [{ "expression": "Apache-2.0" }] });
    let whole = serde_json::json!({
        "bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1, "metadata": { "component": own }, "components": components,
    });
    format!("{whole:#}\n")
}

/// A list of the crates, then each distinct licence text once.
pub(super) fn text(crates: &[Package]) -> Result<String> {
    let mut text = source("packaging/notices-header.txt")? + "\n";
    let mut users: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for package in crates {
        let label = format!("{} {}", package.name, package.version);
        let license = package.license.as_ref().with_context(|| format!("the crate {label} names no licence"))?;
        let files = licence_files(package.manifest_path.parent().unwrap_or(&package.manifest_path))?;
        let _ = writeln!(text, "{label}: {license}");
        if files.is_empty() && !package.authors.is_empty() {
            let _ = writeln!(text, "  Authors: {}", package.authors.join(", "));
        }
        for file in files {
            let content = fs::read(&file).with_context(|| format!("read {}", file.display()))?;
            let content = String::from_utf8_lossy(&content).replace("\r\n", "\n");
            users.entry(content.trim_end().to_owned()).or_default().insert(label.clone());
        }
    }
    for (licence, crates) in users {
        let rule = "-".repeat(78);
        let _ = write!(text, "\n{rule}\n{}\n{rule}\n{licence}\n", Vec::from_iter(crates).join("\n"));
    }
    Ok(text)
}

pub(super) fn linked_crates(package: &str, target: &str) -> Result<Vec<Package>> {
    let cargo = |args: &[&str]| output(crate::plain_cargo().args(args).arg("--locked").current_dir(workspace()));
    let tree =
        cargo(&["tree", "--package", package, "--edges=normal,no-proc-macro", "--prefix=none", "--target", target])?;
    let linked: BTreeSet<(&str, &str)> = tree
        .lines()
        .filter_map(|line| line.split_once(" v"))
        .map(|(name, rest)| (name, rest.split(' ').next().unwrap_or(rest)))
        .collect();
    let metadata = cargo(&["metadata", "--format-version=1", "--filter-platform", target])?;
    let Metadata { mut packages } = serde_json::from_str(&metadata).context("read cargo metadata")?;
    packages.retain(|package| package.source.is_some() && linked.contains(&(&package.name, &package.version)));
    Ok(packages)
}

/// Licence files at any depth: a crate may bundle code of others.
fn licence_files(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("list {}", dir.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if entry.file_type()?.is_dir() {
            files.extend(licence_files(&entry.path())?);
        } else if LICENCE_FILES.iter().any(|prefix| name.starts_with(prefix)) && !name.ends_with(".rs") {
            files.push(entry.path());
        }
    }
    Ok(files)
}
