//! The output of `coffer keys export`.

use coffer_keys::rotation::export::{Listed, Missing};
use coffer_types::terminal::{columns, count, escaped};
use serde::Serialize;

use super::by_output;
use crate::exit::Failure;
use crate::flags::Global;
use crate::print::say;

/// The result of `coffer keys export`, as `-o json` prints it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Exported {
    /// The path that was written, or `-` for standard output. It is `None` in a dry run.
    pub(crate) file: Option<String>,
    pub(crate) encrypted: bool,
    pub(crate) keys: Vec<Listed>,
    pub(crate) roots: usize,
    /// The KMS plugins, whose keys cannot be exported.
    pub(crate) plugins: Vec<String>,
    pub(crate) missing: Vec<Missing>,
    pub(crate) allowed_missing: Vec<Missing>,
    /// An error message for each source of keys that could not be read, and for a failure to record the export.
    pub(crate) unknown: Vec<String>,
    /// Whether the exported keys were recorded in an annotation in the cluster.
    pub(crate) recorded: bool,
}

/// Prints the names and fingerprints of the exported keys and a summary, and then warns about each key that the export
/// lacks.
pub(crate) fn exported(global: &Global, exported: &Exported) -> Result<(), Failure> {
    let mut rows = vec![vec!["KEY".to_owned(), "CHECK VALUE".to_owned()]];
    rows.extend(exported.keys.iter().map(|key| vec![key.name.clone(), key.check_value.clone()]));

    let content = format!("{} and {}", count(exported.keys.len(), "key"), count(exported.roots, "root"));
    let summary = match &exported.file {
        Some(file) if file == "-" => format!("Wrote {content} to standard output."),
        Some(file) if exported.encrypted => format!("Wrote {content} to {}, encrypted.", escaped(file)),
        Some(file) => format!("Wrote {content} to {}, not encrypted.", escaped(file)),
        None => format!("Would write {content}."),
    };
    let names: String = exported.keys.iter().map(|key| format!("{}\n", key.name)).collect();
    // If the export itself went to standard output, only the summary is printed, to standard error.
    match exported.file.as_deref() {
        Some("-") => say(&summary),
        _ => by_output(global, exported, &format!("{}\n{summary}\n", columns(&rows, "")), &names)?,
    }

    // Warn about what the export lacks: keys that stay in a KMS, keys whose absence the user has accepted, the causes
    // for which more may be missing (`unknown`), and the keys that are known to be missing.
    for plugin in &exported.plugins {
        say(&format!("coffer: warning: the key of {plugin} stays in its KMS; back it up there"));
    }
    for key in &exported.allowed_missing {
        say(&format!("coffer: warning: {}", missing(key)));
    }
    for cause in &exported.unknown {
        say(&format!("coffer: {}", escaped(cause)));
    }
    if !exported.unknown.is_empty() {
        say("  the export may be incomplete; keep it, and repeat the command once this is fixed");
    }
    for key in &exported.missing {
        say(&format!("coffer: {}", missing(key)));
    }
    if !exported.missing.is_empty() {
        say(
            "  add a node's files with --config, an earlier export with --merge, or a root with --root-file\n  \
             if a key is lost for good, accept that with --allow-missing NAME",
        );
    }
    Ok(())
}

fn missing(key: &Missing) -> String {
    let name = &key.name;
    let nodes = key.nodes.join(", ");
    escaped(&match &key.check_value {
        Some(value) if nodes.is_empty() => format!("the export lacks {name} (check value {value})"),
        Some(value) => format!("the export lacks {name} (check value {value}), which is on {nodes}"),
        None if nodes.is_empty() => format!("the export lacks {name}"),
        None => {
            format!("the export lacks {name}, which may be in the history of {nodes} or of a former node")
        }
    })
}
