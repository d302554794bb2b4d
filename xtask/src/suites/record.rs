//! The last run of each suite, as a file in `xtask/results` and as a row of `COMPATIBILITY.md`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::catalog::{SUITES, Suite};

pub(super) const PAGE: &str = "COMPATIBILITY.md";
pub(super) const HEADER: &str = "| Suite | Peer or method | Result |\n";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Record {
    pub(super) result: Outcome,
    /// In UTC.
    pub(super) date: String,
    pub(super) seconds: Option<u64>,
    /// The digest of its inputs. `None` if they are unknown, or have changed during the run.
    pub(super) inputs: Option<String>,
    /// Figures or a cause, in Markdown. A person can add them, and the next run removes them.
    #[serde(default)]
    pub(super) note: String,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Passed,
    Failed,
    /// Only the parts that the note names have run.
    Incomplete,
}

impl Record {
    pub(super) fn read(root: &Path, suite: &Suite) -> anyhow::Result<Option<Self>> {
        let path = path(root, suite);
        let advice = || format!("cannot read {}; restore it, or run the suite again", path.display());
        match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            // Some editors add a byte order mark.
            text => serde_json::from_str(text.with_context(advice)?.trim_start_matches('\u{feff}'))
                .with_context(advice),
        }
    }

    pub(super) fn write(&self, root: &Path, suite: &Suite) -> anyhow::Result<()> {
        replace(&path(root, suite), &(serde_json::to_string_pretty(self)? + "\n"))
    }

    /// The cell of the result. The date and the duration stay in the file.
    fn cell(&self) -> String {
        let result = match self.result {
            Outcome::Passed => "Passed.",
            Outcome::Failed => "**Failed.**",
            Outcome::Incomplete => "**Incomplete.**",
        };
        let note = self.note.replace('\n', " ").replace('|', "\\|");
        format!("{result} {note}").trim_end().to_owned()
    }
}

fn path(root: &Path, suite: &Suite) -> PathBuf {
    root.join("xtask/results").join(suite.file_name())
}

/// The content of [`PAGE`] with the table of the present records.
pub(super) fn page(root: &Path) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(root.join(PAGE))?;
    let (before, rest) =
        text.split_once(HEADER).with_context(|| format!("{PAGE} lacks the line {HEADER}"))?;
    let mut page = format!("{before}{HEADER}|---|---|---|\n");
    for suite in SUITES {
        let cell =
            Record::read(root, suite)?.map_or("No run is recorded.".to_owned(), |record| record.cell());
        page += &format!("| `{}` | {} | {cell} |\n", suite.arguments, suite.method);
    }
    page.extend(rest.split_inclusive('\n').skip_while(|line| line.starts_with('|')));
    Ok(page)
}

pub(super) fn write_page(root: &Path) -> anyhow::Result<()> {
    replace(&root.join(PAGE), &page(root)?)
}

/// An interruption leaves either the old content or the new one.
fn replace(path: &Path, content: &str) -> anyhow::Result<()> {
    let unfinished = path.with_extension(format!("{}.new", std::process::id()));
    std::fs::write(&unfinished, content).with_context(|| format!("cannot write {}", unfinished.display()))?;
    Ok(std::fs::rename(unfinished, path)?)
}
