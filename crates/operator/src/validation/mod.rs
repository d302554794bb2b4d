//! Validates a manifest with the operator's own rules, without a cluster. Pure.
//!
//! The webhook and the commands that read manifests share this module. It calls the parsers of the controllers, so an
//! error here is one that the operator would report. No message quotes the value of an annotation.
//!
//! ```
//! let manifest = serde_json::json!({
//!     "kind": "ExternalSecret",
//!     "metadata": {"name": "db", "annotations": {"coffer.dev/retire": "true"}},
//! });
//! let problems = coffer_operator::validation::check_names(&manifest);
//! assert_eq!(problems[0].to_string(), "the annotation coffer.dev/retire must be when-unused");
//! ```

mod names;
mod spec;
mod store;
mod templates;

use std::fmt;

pub use self::names::check_names;
pub use self::spec::check_spec;
pub(crate) use self::store::admit_store;

/// What a problem means for its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// The object is rejected, or does not do its work.
    Error,
    /// The object works, but probably not as its author has meant.
    Warning,
}

/// One thing that is wrong with a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Whether the object fails because of the problem, or only probably does not do what was meant.
    pub severity: Severity,
    /// The keys and list indexes that lead from the top of the manifest to the problem.
    pub path: Vec<String>,
    /// What is wrong.
    pub message: String,
    /// What to do, unless the message says that.
    pub remedy: Option<String>,
}

impl Problem {
    /// An error at `path`.
    pub fn error(path: &[&str], message: impl fmt::Display) -> Self {
        let path = path.iter().map(|step| (*step).to_owned()).collect();
        Self { severity: Severity::Error, path, message: message.to_string(), remedy: None }
    }

    /// A warning at `path`.
    pub fn warning(path: &[&str], message: impl fmt::Display) -> Self {
        Self { severity: Severity::Warning, ..Self::error(path, message) }
    }

    /// Prepends `parents` to the path, for a problem that was found in a nested part of a manifest.
    #[must_use]
    pub fn under(mut self, parents: &[&str]) -> Self {
        self.path.splice(..0, parents.iter().map(|step| (*step).to_owned()));
        self
    }

    /// Sets the advice on how to fix the problem.
    #[must_use]
    pub fn with_remedy(self, remedy: impl fmt::Display) -> Self {
        Self { remedy: Some(remedy.to_string()), ..self }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.remedy {
            Some(remedy) => write!(formatter, "{}; {remedy}", self.message),
            None => formatter.write_str(&self.message),
        }
    }
}
