//! The rules and messages of configuration files, and which transformer each resource gets.
#![allow(missing_docs, reason = "tests")]

mod build;
mod check;
mod kms;
mod rules;
mod support;
