//! Tarballs whose bytes depend only on the files' names and contents, on every system.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context as _, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{Builder, EntryType, Header};

/// Pack the directory `name` of `stage` into `stage/NAME.tar.gz`, and return that file's name.
pub(super) fn pack(stage: &Path, name: &str, level: Compression) -> Result<String> {
    let file = format!("{name}.tar.gz");
    let mut tar = Builder::new(GzEncoder::new(File::create(stage.join(&file))?, level));
    add(&mut tar, stage, name, super::source_date()?).with_context(|| format!("write {file}"))?;
    tar.into_inner()?.finish()?;
    Ok(file)
}

fn add(tar: &mut Builder<GzEncoder<File>>, stage: &Path, name: &str, time: u64) -> std::io::Result<()> {
    let path = stage.join(name);
    let is_program = ["/slipway", "/slipway.exe"].iter().any(|end| name.ends_with(end)) && !name.contains("/share/");
    let mut header = Header::new_gnu();
    header.set_mode(if is_program || path.is_dir() { 0o755 } else { 0o644 });
    header.set_mtime(time);
    header.set_uid(0);
    header.set_gid(0);
    if !path.is_dir() {
        header.set_size(path.metadata()?.len());
        return tar.append_data(&mut header, name, File::open(path)?);
    }
    header.set_entry_type(EntryType::Directory);
    header.set_size(0);
    tar.append_data(&mut header, format!("{name}/"), std::io::empty())?;
    let mut entries = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name())).collect::<std::io::Result<Vec<_>>>()?;
    entries.sort();
    entries.iter().try_for_each(|entry| add(tar, stage, &format!("{name}/{}", entry.display()), time))
}
