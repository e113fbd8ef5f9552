//! `project new`: searches the catalog of ready-made apps, and writes one as a project's file.

use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use api::controller as endpoints;
use clap::Args;
use compose::catalog::{self, Catalog, Choices};

use super::export::write_new;
use crate::support::context::Context;
use crate::support::term::{self, Format};

#[derive(Debug, Args)]
pub(super) struct New {
    /// The template to write; without one, they are listed
    template: Option<String>,
    /// List only the templates with these words
    #[arg(long, value_name = "WORDS", conflicts_with = "template")]
    search: Option<String>,
    /// Use a managed PostgreSQL instead of the template's image
    #[arg(long, requires = "template")]
    managed: bool,
    /// URL or file of the catalog; add #sha256=DIGEST to pin it. Default: the cluster's
    #[arg(long, value_name = "LOCATION")]
    catalog: Option<String>,
}

fn read(location: &str) -> Result<Catalog> {
    if location.starts_with("https://") || location.starts_with("http://") {
        return Ok(Catalog::download(Some(location))?);
    }
    let (path, mut bytes) = (location.split('#').next().unwrap_or(location), Vec::new());
    let file = std::fs::File::open(path).and_then(|file| file.take(catalog::BYTES_MAX).read_to_end(&mut bytes));
    file.with_context(|| format!("read {path}"))?;
    Ok(Catalog::parse(location, &bytes)?)
}

pub(super) fn new(context: &Context, args: &New, project: Option<&str>, file: &Path) -> Result<()> {
    let registries = context.controller()?.call(&endpoints::REGISTRIES, &[], &())?;
    let catalog =
        args.catalog.as_deref().map_or_else(|| Ok(Catalog::download(registries.catalog.as_deref())?), read)?;
    term::note(&format!("from {}; its templates are converted, and not tested here", catalog.credit));
    let Some(template) = &args.template else {
        let found = catalog.search(args.search.as_deref().unwrap_or_default());
        if context.format == Format::Json {
            return term::json(&found);
        }
        term::table(
            &["TEMPLATE", "CATEGORY", "DESCRIPTION"],
            &Vec::from_iter(
                found.iter().map(|one| vec![one.name.clone(), one.category.clone(), one.description.clone()]),
            ),
        );
        term::note(if found.is_empty() { "no template matches" } else { "next: slipway project new TEMPLATE" });
        return Ok(());
    };
    let (name, password) = (catalog::project_name(template), catalog::password());
    let store_format = context.controller()?.call(&endpoints::STATUS, &[], &())?.data.store_format;
    let choices =
        Choices { project: project.unwrap_or(&name), is_managed: args.managed, password: &password, store_format };
    let converted = catalog.convert(template, &choices, &|image| catalog::digest(image, &registries))?;
    write_new(&[(file.to_owned(), converted.file, 0o644)])?;
    converted.notes.iter().for_each(|note| term::note(note));
    let password = converted.has_url.then_some(password);
    if context.format == Format::Json {
        return term::json(&serde_json::json!({ "files": [file], "password": password, "notes": converted.notes }));
    }
    term::out(&format!("Wrote {}", file.display()));
    if let Some(password) = password {
        term::out(&format!("Password: {password}"));
        term::note(catalog::PASSWORD_NOTE);
    }
    term::note("next: review the file, and run `slipway project up`");
    Ok(())
}
