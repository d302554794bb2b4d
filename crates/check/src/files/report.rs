//! The result of `coffer check -f`, for people and for programs.

use std::collections::BTreeSet;

use coffer_operator::validation::{Problem, Severity};
use coffer_types::terminal::{Paint, count, escaped};
use serde::Serialize;

use super::documents::Manifest;
use super::sources::File;
use crate::report::Outcome;

/// The most problems that are reported for one manifest.
pub(super) const MAX_PROBLEMS: usize = 20;
/// The length at which a finding's text is cut. It can contain a name from a manifest, which has no length limit.
const MAX_TEXT_CHARS: usize = 1000;

/// The result of checking manifests.
#[derive(Serialize)]
pub struct Report {
    result: Outcome,
    #[serde(flatten)]
    counts: Counts,
    /// All findings: the errors first, and then in the order of files and lines.
    findings: Vec<Finding>,
}

#[derive(Serialize)]
pub(super) struct Counts {
    /// The number of manifests of the operator's kinds.
    pub(super) checked: usize,
    /// The number of documents of other kinds. Only their use of Coffer's labels and annotations, and of the Secrets
    /// that ExternalSecrets write, was checked.
    pub(super) other: usize,
    #[serde(rename = "skippedCharts")]
    pub(super) charts: usize,
}

#[derive(Serialize)]
struct Finding {
    severity: Severity,
    #[serde(skip)]
    file_number: usize,
    file: String,
    line: usize,
    /// `KIND/NAME`, or "" if the document could not be parsed.
    #[serde(skip_serializing_if = "String::is_empty")]
    object: String,
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    remedy: Option<String>,
}

#[derive(Default)]
pub(super) struct Findings(Vec<Finding>);

impl Findings {
    pub(super) fn add(&mut self, manifest: &Manifest<'_>, problems: Vec<Problem>) {
        let document = &manifest.document;
        for problem in problems.into_iter().take(MAX_PROBLEMS) {
            let line = manifest.line(&problem.path);
            let object = bounded(&format!("{}/{}", manifest.kind(), manifest.name()));
            self.0.push(Finding {
                object,
                ..Finding::new(document.file_number, document.file, line, &problem)
            });
        }
    }

    /// Adds a problem that belongs to no object.
    pub(super) fn add_at(&mut self, file_number: usize, file: &File, line: usize, problem: &Problem) {
        self.0.push(Finding::new(file_number, file, line, problem));
    }
}

impl Finding {
    fn new(file_number: usize, file: &File, line: usize, problem: &Problem) -> Self {
        Self {
            severity: problem.severity,
            file_number,
            file: file.name.clone(),
            line,
            object: String::new(),
            message: bounded(&problem.message),
            remedy: problem.remedy.as_deref().map(bounded),
        }
    }

    fn lines(&self, paint: Paint) -> String {
        let label = if self.severity == Severity::Error { paint.red("error") } else { paint.bold("warning") };
        let object =
            if self.object.is_empty() { String::new() } else { format!("{}: ", escaped(&self.object)) };
        let mut text =
            format!("{}:{}: {label}: {object}{}\n", escaped(&self.file), self.line, escaped(&self.message));
        if let Some(remedy) = &self.remedy {
            text += &format!("  fix: {}\n", escaped(remedy));
        }
        text
    }
}

impl Report {
    /// Sorts the findings and decides the result. If `is_strict`, a warning fails the check too.
    pub(super) fn new(Findings(mut findings): Findings, counts: Counts, is_strict: bool) -> Self {
        findings.sort_by_key(|finding| (finding.severity, finding.file_number, finding.line));
        let result = if findings.iter().any(|finding| is_strict || finding.severity == Severity::Error) {
            Outcome::Failed
        } else if counts.checked + counts.other == 0 {
            // Empty input must not pass, because the command before a pipe may have failed.
            Outcome::Unknown
        } else {
            Outcome::Passed
        };
        Self { result, counts, findings }
    }

    /// Whether the check has passed.
    pub fn outcome(&self) -> Outcome {
        self.result
    }

    /// The report for people.
    pub fn table(&self, paint: Paint) -> String {
        let mut text = String::from_iter(self.findings.iter().map(|finding| finding.lines(paint)));
        let errors = self.findings.iter().filter(|finding| finding.severity == Severity::Error).count();
        text += &match self.result {
            Outcome::Unknown => "The input has no manifest.\n".to_owned(),
            _ => format!(
                "Checked {} and {}: {}, {}.\n",
                count(self.counts.checked, "manifest"),
                count(self.counts.other, "other document"),
                count(errors, "error"),
                count(self.findings.len() - errors, "warning"),
            ),
        };
        if 0 < self.counts.charts {
            let charts = count(self.counts.charts, "Helm chart");
            text +=
                &format!("Skipped the templates of {charts}; run: helm template CHART | coffer check -f -\n");
        }
        text
    }

    /// The files that have a finding, one on each line.
    pub fn names(&self) -> String {
        let files = BTreeSet::from_iter(self.findings.iter().map(|finding| &finding.file));
        files.into_iter().map(|file| escaped(file) + "\n").collect()
    }
}

fn bounded(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}
