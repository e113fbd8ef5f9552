//! The pure part: text in, plans and selections out.

mod flags;
mod instruction;
mod lexer;
mod lines;
pub mod mode;
pub mod pattern;
pub mod plan;
pub mod select;

#[cfg(test)]
mod tests;
