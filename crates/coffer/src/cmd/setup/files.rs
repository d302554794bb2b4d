//! Writes the folder of `--output-dir`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::Path;

use coffer_setup::Content;
use serde_json::Value as Json;

use crate::exit::Failure;
use crate::flags::Output;
use crate::print;
use crate::print::progress::Progress;

pub(super) fn yaml(documents: &[Json]) -> Result<String, Failure> {
    let texts = documents.iter().map(|it| print::document(it, Output::Yaml));
    Ok(texts.collect::<Result<Vec<_>, _>>()?.join("---\n"))
}

/// Creates the `files` that `directory` lacks. If it has one of them with other contents, nothing is written.
pub(super) fn write(directory: &Path, files: &BTreeMap<String, Content>) -> Result<(), Failure> {
    let failure = |path: &Path, error| Failure::problem(format!("{}: {error}", path.display()));
    let mut bar = Progress::items("writing");
    let mut missing = Vec::new();
    for (done, (name, content)) in (1..).zip(files) {
        bar.show(done, files.len() as u64);
        let path = directory.join(name);
        let text = match content {
            Content::Text(text) => text.clone(),
            Content::Yaml(documents) => yaml(documents)?,
        };
        match fs::read(&path) {
            Ok(present) if present == text.as_bytes() => {}
            Ok(_) => {
                return Err(Failure::problem(format!(
                    "{} has other contents, so nothing was written",
                    path.display()
                ))
                .next("choose an empty directory, and add its files to this one"));
            }
            Err(error) if error.kind() == ErrorKind::NotFound => missing.push((path, text)),
            Err(error) => return Err(failure(&path, error)),
        }
    }

    let mut created = None;
    for (path, text) in &missing {
        if let Some(parent) = path.parent().filter(|it| created != Some(*it)) {
            fs::create_dir_all(parent).map_err(|error| failure(parent, error))?;
            created = Some(parent);
        }
        File::create_new(path)
            .and_then(|mut it| it.write_all(text.as_bytes()))
            .map_err(|error| failure(path, error))?;
    }
    Ok(())
}
