//! Parsers for the files of a Debian archive, and the choice of a package's dependencies. Pure.

use std::collections::BTreeMap;
use std::io::{self, BufRead};

/// The fields that are kept, in the order of an [`Index`]'s columns.
const FIELDS: [&str; 6] = ["Package", "Version", "Filename", "SHA256", "Pre-Depends", "Depends"];

/// The packages of an archive, as lines with tabs. A single allocation, which the daemon returns to the system afterwards.
pub(super) struct Index(String);

/// A package of an [`Index`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    pub(super) name: &'a str,
    pub(super) version: &'a str,
    /// Its file, below the mirror's root.
    pub(super) path: &'a str,
    pub(super) sha256: &'a str,
    depends: [&'a str; 2],
}

impl Index {
    /// Read a `Packages` file.
    pub(super) fn read(text: impl BufRead) -> io::Result<Index> {
        let mut table = String::new();
        let mut values = <[String; FIELDS.len()]>::default();
        for line in text.lines().chain([Ok(String::new())]) {
            let line = line?;
            if line.is_empty() {
                table.extend(["\n", &std::mem::take(&mut values).join("\t")]);
            } else if let Some((name, value)) = line.split_once(": ")
                && let Some(column) = FIELDS.iter().position(|field| *field == name)
            {
                values[column] = value.replace('\t', " ");
            }
        }
        Ok(Index(table))
    }

    fn find(&self, name: &str) -> Option<Entry<'_>> {
        let line = self.0[self.0.rfind(&format!("\n{name}\t"))? + 1..].lines().next()?;
        let [name, version, path, sha256, early, late] = Vec::from_iter(line.split('\t'))[..] else { return None };
        Some(Entry { name, version, path, sha256, depends: [early, late] })
    }

    /// The packages `wanted` with their dependencies, and those in `bare` without. Of alternatives the first counts, and a virtual
    /// package is left to the caller's lists. The error is a name from those lists that the archive lacks.
    pub(super) fn closure<'a>(&self, wanted: &[&'a str], bare: &[&'a str]) -> Result<Vec<Entry<'_>>, &'a str> {
        let named =
            |names: &[&'a str]| names.iter().map(|name| self.find(name).ok_or(*name)).collect::<Result<Vec<_>, _>>();
        let mut pending = named(wanted)?;
        let mut chosen = BTreeMap::new();
        for entry in pending.iter().copied().chain(named(bare)?) {
            chosen.insert(entry.name, Some(entry));
        }
        while let Some(entry) = pending.pop() {
            let clauses = entry.depends.into_iter().flat_map(|list| list.split(','));
            for name in clauses.filter_map(|clause| clause.split([' ', ':', '|', '(']).find(|word| !word.is_empty())) {
                chosen.entry(name).or_insert_with(|| self.find(name).inspect(|found| pending.push(*found)));
            }
        }
        Ok(chosen.into_values().flatten().collect())
    }
}

/// The SHA-256 of a file, from the text of a `Release` file.
pub(super) fn digest_in<'a>(release: &'a str, name: &str) -> Option<&'a str> {
    let section = release.lines().skip_while(|line| *line != "SHA256:").skip(1);
    section.take_while(|line| line.starts_with(' ')).find_map(
        |line| match Vec::from_iter(line.split_whitespace())[..] {
            [digest, _, path] if path == name => Some(digest),
            _ => None,
        },
    )
}

/// A member of a package's file, which is an archive of ar(1).
pub(super) fn member<'a>(archive: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut rest = archive.strip_prefix(b"!<arch>\n")?;
    loop {
        let (head, after) = rest.split_first_chunk::<60>()?;
        let size: usize = str::from_utf8(&head[48..58]).ok()?.trim().parse().ok()?;
        if str::from_utf8(&head[..16]).ok()?.trim_end_matches([' ', '/']) == name {
            return after.get(..size);
        }
        rest = after.get(size.next_multiple_of(2)..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACKAGES: &str = "Package: a\nVersion: 1\nPre-Depends: awk, b (>= 2) | x\nDepends: c:any\nDescription: one\n Depends: x\n\n\
        Package: b\nVersion: 2\nDepends: a\nFilename: pool/b.deb\nSHA256: 0b\n\nPackage: c\n\nPackage: d\nDepends: x\n\nPackage: x\n";

    fn archive() -> String {
        format!("!<arch>\n{:48}{:10}`\nodd\n{:48}{:10}`\ndata", "control.tar.xz/", "3", "data.tar.xz", "4")
    }

    #[test]
    fn closure_follows_first_alternatives_and_skips_virtual_packages() {
        let index = Index::read(PACKAGES.as_bytes()).unwrap();
        let chosen = index.closure(&["a"], &["d"]).unwrap();
        assert_eq!(Vec::from_iter(chosen.iter().map(|entry| entry.name)), ["a", "b", "c", "d"]);
        assert_eq!((chosen[1].version, chosen[1].path, chosen[1].sha256), ("2", "pool/b.deb", "0b"));
        assert_eq!(index.closure(&["a", "awk"], &[]), Err("awk"));
    }

    #[test]
    fn digest_and_member_are_found_by_their_whole_name() {
        let release = "MD5Sum:\n 11 5 main/P.xz\nSHA256:\n 22 5 contrib/main/P.xz\n 33 5 main/P.xz\nOther:\n 44 5 Q\n";
        assert_eq!([digest_in(release, "main/P.xz"), digest_in(release, "Q")], [Some("33"), None]);
        assert_eq!(member(archive().as_bytes(), "data.tar.xz"), Some(&b"data"[..]));
        assert_eq!(member(archive().as_bytes(), "data.tar"), None);
    }

    #[test]
    fn fuzz_damaged_files_give_nothing_that_they_lack() {
        testkit::sweep_wide("debian-index", 2_000, |seed| {
            let mut rng = stdx::Rng::new(seed);
            let [packages, archive] = [PACKAGES.to_owned(), archive()].map(|text| {
                let mut bytes = text.into_bytes();
                for _ in 0..=rng.index(4) {
                    let at = rng.index(bytes.len());
                    bytes[at] = b"\n\t :,|9a"[rng.index(8)];
                }
                bytes
            });
            let index = Index::read(&packages[..]).unwrap();
            assert!(index.closure(&["a"], &[]).map_or(0, |chosen| chosen.len()) <= 7);
            assert!(member(&archive, "data.tar.xz").is_none_or(|content| content.len() <= 4));
        });
    }
}
