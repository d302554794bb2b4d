//! Parses source text into a syntax tree, with upstream's errors.
//!
//! The grammar and its error recovery follow the parser that upstream generates with ANTLR, so that messages,
//! lines and columns are the same.

pub mod ast;
mod containers;
mod issues;
mod lexer;
mod literal;
pub mod macros;
mod parser;
mod recovery;
mod token;

pub(crate) use issues::Source;
pub use issues::{Issue, Issues};
pub(crate) use parser::parse;
