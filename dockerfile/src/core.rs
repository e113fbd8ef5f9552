//! The pure part: text in, plans and selections out.

mod flags;
mod instruction;
mod lines;
pub mod mode;
pub mod pattern;
pub mod plan;
pub mod select;
mod words;

#[cfg(test)]
mod tests;
