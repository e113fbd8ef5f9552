//! Checks a commit's tree listing before anything is unpacked. A dozen small objects can expand to a billion files.

use types::app::Map;
use types::{ApiError, Fault};

/// The same limits as in the build job.
pub(super) const ENTRIES_MAX: usize = 500_000;
pub(super) const BYTES_MAX: u64 = 4 << 30;

/// `app.json`, `heroku.yml` and Compose files in one repository.
const MANIFESTS_MAX: usize = 2_000;

/// Each submodule needs a fetch.
const SUBMODULES_MAX: usize = 100;

/// Length of a line of the listing. The kernel accepts no longer path.
pub const LINE_BYTES_MAX: u64 = 4_096;

/// A summary of a tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tree {
    /// The paths of the `app.json`, `heroku.yml` and Compose files, which the pipeline reads outside the build job.
    pub manifests: Vec<String>,
    /// The commit of each submodule, by path.
    pub submodules: Map,
    entries: usize,
    bytes: u64,
}

impl Tree {
    /// Adds a line of `git ls-tree -r -t -l -z`, including its terminator.
    ///
    /// # Errors
    /// As soon as the tree exceeds a limit.
    pub fn add(&mut self, line: &str) -> Result<(), ApiError> {
        let over = |what: String| Err(Fault::SourceTooLarge.error(format!("the commit has {what}")));
        let Some((head, path)) = line.strip_suffix('\0').and_then(|line| line.split_once('\t')) else {
            return over("a path that is too long".to_owned());
        };
        match head.split_whitespace().collect::<Vec<_>>()[..] {
            [_, "commit", id, _] => drop(self.submodules.insert(path.to_owned(), id.to_owned())),
            [_, "blob", _, size] => {
                self.bytes = self.bytes.saturating_add(size.parse().unwrap_or(u64::MAX));
                let is_manifest = |name: &str| {
                    [types::manifest::FILE, "heroku.yml"].contains(&name) || types::compose::FILE_NAMES.contains(&name)
                };
                if path.rsplit('/').next().is_some_and(is_manifest) && self.manifests.len() < MANIFESTS_MAX
                    || is_manifest(path)
                {
                    self.manifests.push(path.to_owned());
                }
            }
            _ => {}
        }
        self.entries += 1;
        if self.entries > ENTRIES_MAX {
            over(format!("more than {ENTRIES_MAX} files and directories"))
        } else if self.bytes > BYTES_MAX {
            over(format!("more than {} GiB", BYTES_MAX >> 30))
        } else if self.submodules.len() > SUBMODULES_MAX {
            over(format!("more than {SUBMODULES_MAX} submodules"))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_has_files_and_submodules_and_an_end() {
        let mut tree = Tree::default();
        for line in ["040000 tree 1 -\tlib\0", "160000 commit 2 -\tlib/x\0", "100644 blob 3   7\ta\tb/app.json\0"] {
            tree.add(line).unwrap();
        }
        assert_eq!((tree.manifests.join(","), tree.submodules["lib/x"].as_str()), ("a\tb/app.json".to_owned(), "2"));
        assert_eq!(
            testkit::codes::record(tree.add("100644 blob 4 9999999999\tc\0").unwrap_err().fault()),
            Fault::SourceTooLarge
        );
    }
}
