#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]
#![expect(clippy::print_stdout, reason = "what a build tells is what a failed test is about")]

mod app_files;
mod compiled;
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
