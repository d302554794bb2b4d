//! Templates and property paths.

// This file and its data are links to the template crate's tests. `cargo package` copies what they point to.
mod support;

use coffer_providers::property;
use coffer_template::{Data, limits};

/// A syntax error points into the source.
pub(crate) fn template_parser(source: &[u8]) {
    if let Err(error) = support::engine().check("t", source) {
        let line = source.split(|byte| *byte == b'\n').nth(error.line() - 1).expect("the line exists");
        assert!(error.is_parse() && error.column() <= line.len(), "{error}");
    }
}

/// Output stays within its limit, and no error contains the password.
pub(crate) fn template_render(source: &[u8]) {
    match support::engine().render("t", source, Data::Flat(&support::data(support::VALUES))) {
        Ok(out) => assert!(out.len() <= limits::OUTPUT),
        Err(error) => assert!(
            !error.to_string().contains("CANARY") || String::from_utf8_lossy(source).contains("CANARY"),
            "{error}"
        ),
    }
}

/// The first line is the path and the rest is the document. A leading `@this` changes nothing.
pub(crate) fn property_path(input: &[u8]) {
    let input = String::from_utf8_lossy(input);
    let (path, document) = input.split_once('\n').unwrap_or((&input, ""));
    if let (Ok(direct), Ok(piped)) =
        (property::get(document, path), property::get(document, &format!("@this|{path}")))
    {
        assert_eq!(direct, piped);
    }
}
