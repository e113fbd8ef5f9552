//! The stack layers of test hosts, and their cache.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use super::Cluster;
use crate::disk::device::Device;
use crate::shell;

/// The stack layers that most tests need.
const DEFAULT_LAYERS: [&str; 5] = ["run", "git", "static", "python", "installer"];

/// The layers of all languages that several tests use. The first test that builds one leaves it in the cache.
pub const COMMON_LAYERS: [&str; 8] = ["run", "git", "static", "python", "installer", "build", "nodejs", "go"];

/// The default layers with only the default Python.
pub const FEW_LAYERS: [&str; 5] = ["run", "git", "static", "python-3.13", "installer"];

/// The layer that every host gets, since any may run a backup.
const RESTIC: &str = "restic";

/// The names and paths of the cache's entries.
fn cached() -> impl Iterator<Item = (String, PathBuf)> {
    // Hosts run from the cache, and `cargo xtask` removes old layers only while no process holds this lock.
    static LOCK: OnceLock<Option<File>> = OnceLock::new();
    LOCK.get_or_init(|| File::open(testkit::cached("layers.lock")).ok().filter(|lock| lock.lock_shared().is_ok()));
    let entries = std::fs::read_dir(Cluster::stack_cache().join("stack")).into_iter().flatten().flatten();
    entries.map(|entry| (entry.file_name().into_string().unwrap(), entry.path()))
}

/// Whether a directory is that of one of these layers, or of a version of one.
fn is_among(name: &str, layers: &[&str]) -> bool {
    layers.iter().any(|layer| name.starts_with(&format!("{layer}-")))
}

impl Cluster {
    /// Stack layers take minutes to make and are the same for every cluster: keep them between runs.
    #[must_use]
    pub fn stack_cache() -> PathBuf {
        testkit::cached("layers")
    }

    /// Take over what other clusters have made of the layers that most tests need.
    pub(super) fn load_stack(&self) {
        self.load_layers(self.options.layers.unwrap_or(&DEFAULT_LAYERS));
    }

    /// The same for these layers and all versions of these runtimes.
    ///
    /// A layer's files are a symbolic link into the cache, because linking and removing tens of thousands of files for each host
    /// would take a quarter of the tests' processor time. `Options::has_real_layers` gives a host real directories.
    ///
    /// # Panics
    /// If they cannot be linked.
    pub fn load_layers(&self, layers: &[&str]) {
        let stack = self.data().join("stack");
        std::fs::create_dir_all(&stack).unwrap();
        if self.options.has_real_layers {
            Cluster::copy_layers(layers, &stack);
        }
        for (name, from) in cached().filter(|(name, _)| !stack.join(name).exists()) {
            if is_among(&name, layers) || is_among(&name, &[RESTIC]) {
                let to = stack.join(&name);
                std::fs::create_dir(&to).unwrap();
                std::os::unix::fs::symlink(from.join("fs"), to.join("fs")).unwrap();
                // Last, since a running host may be looking for the layer.
                std::fs::copy(from.join("manifest.json"), to.join("manifest.new")).unwrap();
                std::fs::rename(to.join("manifest.new"), to.join("manifest.json")).unwrap();
            } else if (name.starts_with("apt") || name == "conda") && self.options.disk_bytes.is_none() {
                let _ = shell::sh("cp", &["-al", from.to_str().unwrap(), stack.to_str().unwrap()]);
            }
        }
        self.disk.iter().for_each(Device::sync);
    }

    /// Put these cached layers into the directory `stack`, as hard links.
    ///
    /// # Panics
    /// If the directory cannot be created.
    pub fn copy_layers(layers: &[&str], stack: &Path) {
        std::fs::create_dir_all(stack).unwrap();
        for (_, from) in cached().filter(|(name, _)| is_among(name, layers) && !stack.join(name).exists()) {
            let _ = shell::sh("cp", &["-al", from.to_str().unwrap(), stack.to_str().unwrap()]).ok();
        }
    }

    /// Builds a stack layer of today's distribution, unless the host has it.
    ///
    /// # Panics
    /// If the build fails.
    pub fn build_layer(&self, layer: &str) {
        let query = [("distribution", "debian-13")];
        let steps = self.controller().timeout(None).lines(&api::controller::STACK_LAYER, &[layer], &query, &());
        steps.unwrap().for_each(|step| drop(step.unwrap()));
    }

    /// Put the layers that this host has built, and its downloads, into the cache.
    pub fn save_stack(&self) {
        self.save_layers(|_| true);
    }

    fn save_layers(&self, is_wanted: impl Fn(&str) -> bool) {
        if self.options.disk_bytes.is_some() {
            return;
        }
        let cache = Cluster::stack_cache().join("stack");
        for entry in std::fs::read_dir(self.path("data/stack")).into_iter().flatten().flatten() {
            let name = entry.file_name().into_string().unwrap();
            let from = entry.path();
            if name.starts_with("work-") || !is_wanted(&name) {
                continue;
            }
            std::fs::create_dir_all(&cache).unwrap();
            if !from.join("manifest.json").exists() {
                let _ = shell::sh("cp", &["-aln", from.to_str().unwrap(), cache.to_str().unwrap()]);
            } else if !cache.join(&name).exists() && !from.join("fs").is_symlink() {
                // Other tests must not load half a layer.
                let copy = Cluster::stack_cache().join(&self.instance);
                if shell::sh("cp", &["-al", from.to_str().unwrap(), copy.to_str().unwrap()]).code == 0 {
                    let _ = std::fs::rename(&copy, cache.join(&name));
                }
                let _ = std::fs::remove_dir_all(copy);
            }
        }
    }

    /// Save the common layers that the cache lacks. Some tests build other variants of those that it has.
    pub(super) fn save_missing_layers(&self) {
        if self.options.earlier_release.is_some() {
            return;
        }
        let without_key = |name: &str| name.rsplit_once('-').map(|(layer, _)| layer.to_owned());
        let cached = Vec::from_iter(cached().map(|(name, _)| without_key(&name)));
        self.save_layers(|name| {
            (is_among(name, &COMMON_LAYERS) || is_among(name, &[RESTIC])) && !cached.contains(&without_key(name))
        });
    }
}
