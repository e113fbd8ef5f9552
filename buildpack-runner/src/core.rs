//! The decisions of a build, without files, clocks or children.

pub mod ignore;
pub mod line;
pub mod offline;
pub mod procfile;
pub mod reference;
pub mod release;
pub mod site;
pub mod stop;

#[cfg(test)]
mod tests;
