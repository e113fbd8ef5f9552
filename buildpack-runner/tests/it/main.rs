#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]
#![expect(clippy::print_stdout, reason = "what a build tells is what a failed test is about")]

/// The maker of layers is a part of the host agent. Parts do not import one another, yet only real layers prove a
/// build, so this test binary compiles that one module itself.
#[path = "../../../containerd-lite/src"]
#[expect(unreachable_pub, unused_imports, dead_code, reason = "it is a library elsewhere")]
mod agent {
    pub mod stack;
}
mod app_files;
mod fetched;
mod frameworks;
mod fuzz;
mod habits;
mod implied;
mod job;
mod languages;
mod locks;
mod refusals;
mod root;
mod runtimes;
mod stack;
mod static_site;
mod stopping;
mod web;
