//! The engine against recorded results of the Go libraries, and its limits.
#![allow(missing_docs, clippy::unwrap_used, reason = "tests")]

mod behaviour;
mod golden;
mod limits;
mod support;
mod yaml;

use coffer_template::{Data, Error};

/// Renders with the data of the golden files.
fn render(source: &str) -> Result<String, Error> {
    let out = support::engine().render("t", source.as_bytes(), Data::Flat(&golden::DATA))?;
    Ok(String::from_utf8_lossy(out.expose()).into_owned())
}
