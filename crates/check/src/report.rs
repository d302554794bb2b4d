//! The findings of a check, and their forms for people and for programs.

use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_types::terminal::{Paint, count, printable, quote};
use serde::Serialize;

/// How many objects of one finding the table lists. JSON has all of them.
const MAX_LISTED: usize = 5;

/// The hint for a server that does not respond.
pub const CHECK_SERVER: &str =
    "check that the API server is running, or select another with --kubeconfig or --context";

/// The hint for a 403.
pub const CHECK_PERMISSIONS: &str =
    "ask an administrator for this permission, or select another user with --context";

/// The result of `coffer check`.
#[derive(Serialize)]
pub struct Report {
    pub(super) result: Outcome,
    pub(super) findings: Vec<Finding>,
    pub(super) stores: Vec<StoreRow>,
    /// Whether the user may not list the ExternalSecrets of all namespaces, and has selected none.
    #[serde(skip)]
    pub needs_namespace: bool,
}

/// The overall result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// There is no error.
    Passed,
    /// There is an error.
    Failed,
    /// There is no error, but something could not be checked.
    Unknown,
}

/// One statement about a part of the installation.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) check: Part,
    pub(super) severity: Severity,
    pub(super) message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) remedy: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) objects: Vec<Affected>,
}

/// The parts of an installation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Part {
    Crds,
    Storage,
    Operator,
    Webhook,
    Rotations,
    Stores,
    ExternalSecrets,
}

/// How serious a finding is. The variants are ordered from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Severity {
    Ok,
    /// Something deserves attention, but Secrets are delivered, or will be without anyone's intervention.
    Warning,
    /// The evidence could not be read, or does not exist yet.
    Unknown,
    Error,
}

/// An ExternalSecret that a finding is about.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Affected {
    pub(super) namespace: String,
    pub(super) name: String,
    /// The name of its Secret, or "" if that is unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) secret: String,
    /// The message that is specific to this ExternalSecret, or "" if there is none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) message: String,
}

/// Builds the commands that remedies suggest, so that they reach the same cluster.
pub(super) struct Commands {
    /// The user's flags that select the cluster, quoted for a shell and each preceded by a space.
    pub(super) connection_flags: String,
}

impl Commands {
    /// Formats a command line that runs `program` on `object`. `namespace` is empty for a cluster-scoped object.
    pub(super) fn line(&self, program: &str, namespace: &str, object: &str) -> String {
        let scope = if namespace.is_empty() { String::new() } else { format!(" -n {}", quote(namespace)) };
        format!("{program}{}{scope} {}", self.connection_flags, quote(object))
    }
}

impl Finding {
    pub(super) fn new(check: Part, severity: Severity, message: impl Into<String>) -> Self {
        Self { check, severity, message: message.into(), remedy: None, objects: Vec::new() }
    }

    /// Creates the finding for a part that is unknown because the request for `what` has failed.
    pub(super) fn unreadable(check: Part, what: &str, error: &ApiError) -> Self {
        let remedy = if error.code == 403 { CHECK_PERMISSIONS } else { CHECK_SERVER };
        Self::new(check, Severity::Unknown, format!("{what} cannot be read: {error}")).remedy(remedy)
    }

    pub(super) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    pub(super) fn about(self, objects: Vec<Affected>) -> Self {
        Self { objects, ..self }
    }

    fn lines(&self, paint: Paint) -> String {
        let label = format!("{:7}", self.severity.label());
        let label = match self.severity {
            Severity::Ok => paint.green(&label),
            Severity::Error => paint.red(&label),
            Severity::Warning | Severity::Unknown => paint.bold(&label),
        };
        let mut text = format!("{label}  {:15}  {}\n", self.check.label(), printable(&self.message));

        let mut details = Vec::from_iter(self.objects.iter().take(MAX_LISTED).map(Affected::line));
        if MAX_LISTED < self.objects.len() {
            details.push(format!("and {} more, which -o json lists", self.objects.len() - MAX_LISTED));
        }
        details.extend(self.remedy.iter().map(|remedy| format!("fix: {remedy}")));
        for detail in details {
            text += &format!("{:11}{}\n", "", printable(&detail));
        }
        text
    }
}

impl Affected {
    pub(super) fn new(object: &ExternalSecret, message: String) -> Self {
        let ObjectKey { namespace, name } = object.key.clone();
        Self { namespace, name, secret: object.target().name, message }
    }

    fn line(&self) -> String {
        let Self { namespace, name, message, .. } = self;
        if message.is_empty() {
            format!("{namespace}/{name}")
        } else {
            format!("{namespace}/{name}: {message}")
        }
    }
}

/// The state of one store, in the JSON output and the console.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StoreRow {
    pub(super) kind: &'static str,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) provider: String,
    pub(super) severity: Severity,
    pub(super) state: StoreState,
    /// When the operator has last checked it, in RFC 3339, or "".
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) checked: String,
    /// The message of its Ready condition, or "".
    pub(super) message: String,
    /// How many of the checked ExternalSecrets refer to the store.
    pub(super) external_secrets: usize,
}

/// What the Ready condition of a store says.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) enum StoreState {
    #[serde(rename = "ready")]
    Ready,
    #[serde(rename = "not ready")]
    NotReady,
    #[serde(rename = "no status")]
    NoStatus,
}

impl Report {
    pub(super) fn new(findings: Vec<Finding>, stores: Vec<StoreRow>) -> Self {
        let result = match findings.iter().map(|finding| finding.severity).max() {
            Some(Severity::Error) => Outcome::Failed,
            Some(Severity::Unknown) | None => Outcome::Unknown,
            Some(Severity::Ok | Severity::Warning) => Outcome::Passed,
        };
        Self { result, findings, stores, needs_namespace: false }
    }

    /// Whether the check has passed.
    pub fn outcome(&self) -> Outcome {
        self.result
    }

    /// The report for people.
    pub fn table(&self, paint: Paint) -> String {
        let lines = String::from_iter(self.findings.iter().map(|finding| finding.lines(paint)));
        let number = |severity| self.findings.iter().filter(|it| it.severity == severity).count();
        let summary = match self.result {
            Outcome::Passed if number(Severity::Warning) == 0 => paint.green("All checks passed."),
            Outcome::Passed => {
                paint.green(&format!("Passed with {}.", count(number(Severity::Warning), "warning")))
            }
            Outcome::Failed => paint.red(&format!("Found {}.", count(number(Severity::Error), "error"))),
            Outcome::Unknown => paint.bold("Found no error, but not everything could be checked."),
        };
        format!("{lines}\n{summary}\n")
    }

    /// `NAMESPACE/NAME` of each ExternalSecret that has an error.
    pub fn names(&self) -> String {
        let errors = self.findings.iter().filter(|finding| finding.severity == Severity::Error);
        let objects = errors.flat_map(|finding| &finding.objects);
        let lines = objects.map(|it| printable(&format!("{}/{}", it.namespace, it.name)) + "\n");
        std::collections::BTreeSet::from_iter(lines).into_iter().collect()
    }
}

impl Severity {
    fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Error => "error",
        }
    }
}

impl Part {
    fn label(self) -> &'static str {
        match self {
            Self::Crds => "CRDs",
            Self::Storage => "storage",
            Self::Operator => "operator",
            Self::Webhook => "webhook",
            Self::Rotations => "rotations",
            Self::Stores => "stores",
            Self::ExternalSecrets => "ExternalSecrets",
        }
    }
}
