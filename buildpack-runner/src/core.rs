//! The pure decision logic of a build: no files, clocks or child processes.

pub mod dependencies;
pub mod git;
pub mod ignore;
pub mod implied;
pub mod line;
pub mod lock_age;
pub mod offline;
pub mod pack;
pub mod packages;
pub mod plan;
pub mod project;
pub mod python_pins;
pub mod range;
pub mod reference;
pub mod release;
pub mod site;
pub mod start;
pub mod stop;
pub mod version_files;
pub mod versions;

#[cfg(test)]
mod tests;

pub use types::procfile;
