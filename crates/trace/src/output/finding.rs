//! A finding, and the lists that the JSON output derives from the findings of a report.

use std::fmt;

use coffer_inventory::verdict::Verdict;
use coffer_model::ObjectRef;
use serde::{Serialize, Serializer};

use super::standing::{Outlook, Standing};
use super::waiver::Waiver;

/// Something that needs attention in the report on a Secret, or in its row of a listing. Decisions use its typed
/// fields, and its strings are only for display.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Finding {
    /// The finding's effect on the verdict.
    pub severity: Severity,
    /// Where on the way from the store to the pods the finding lies.
    pub part: Part,
    /// The description, without the command.
    pub message: String,
    /// The purpose of `fix`, such as "restart it", or "".
    pub action: &'static str,
    /// The command that fixes or examines it, or "".
    pub fix: String,
    /// What the finding is about.
    #[serde(skip)]
    pub kind: FindingKind,
    /// How urgent it is. A mere warning has `Current`.
    #[serde(skip)]
    pub standing: Standing,
    /// Whether it will end without a person.
    #[serde(skip)]
    pub outlook: Outlook,
    /// What a person can give to `--acknowledge` so that it no longer blocks `--wait`, if anything.
    #[serde(skip)]
    pub waiver: Option<Waiver>,
}

/// One line, with the command if there is one.
impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { message, action, fix, .. } = self;
        match self.part {
            _ if fix.is_empty() => formatter.write_str(message),
            Part::Workload => write!(formatter, "{message}: {action}: {fix}"),
            _ => write!(formatter, "{message}; {action}: {fix}"),
        }
    }
}

/// What a [`Finding`] is about, where a view or a rotation treats it specially.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum FindingKind {
    /// A rotation or restart needs a person.
    StuckChange,
    /// A pod holds an older value, or may.
    OldValue,
    /// A program has started before its mounted file was updated.
    FileUpdated,
    /// The certificate is about to expire.
    ExpiringCertificate,
    /// The certificate has expired.
    ExpiredCertificate,
    /// The Secret was deleted after its last user had moved to another one.
    Departed,
    /// Another object has a copy of a value.
    Copy(TracedCopy),
    /// In a listing, the problem of this object.
    Object(ObjectRef),
    /// Anything else.
    #[default]
    Other,
}

/// The facts about one copy of a traced value.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TracedCopy {
    /// The object that contains the copy, or pushes it.
    pub object: ObjectRef,
    /// Whether the copy and its consumers are current.
    pub verdict: Verdict,
    /// Whether the object itself lacks a current value, or has an old one.
    pub lacks_value: bool,
    /// Whether the copy is a Secret that has one of the changed values. It is set only in a rotation.
    pub has_new_value: bool,
    /// Whether a manifest makes it follow the traced Secret, as that of a mirror or a push does.
    pub is_declared: bool,
    /// The latest Unix time at which the copy can have received a value, if that is known.
    pub last_change: Option<i64>,
}

/// The effect of a [`Finding`] on the verdict.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// Something is known to be wrong, which makes the report's verdict stale.
    Problem,
    /// A check gave no result, which makes the report's verdict unknown at best.
    #[default]
    Undetermined,
    /// The finding does not affect the report's verdict.
    Warning,
}

impl From<Verdict> for Severity {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Stale => Self::Problem,
            Verdict::Unknown => Self::Undetermined,
            Verdict::Current => Self::Warning,
        }
    }
}

impl From<Severity> for Verdict {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Problem => Self::Stale,
            Severity::Undetermined => Self::Unknown,
            Severity::Warning => Self::Current,
        }
    }
}

/// The position on a value's way from the store to the pods that a finding, or a link of a trace report, is about.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Part {
    /// The start of a value's way to the pods: the external store or the generator that supplies it.
    Store,
    /// The ExternalSecret or other object that writes the Secret.
    Sync,
    /// The traced Secret itself, as the position on a value's way between the object that writes it and the pods.
    #[default]
    Secret,
    /// The Secret's copy in the API server's storage.
    AtRest,
    /// A controller of pods that consume the traced Secret, or such a pod without a controller.
    Workload,
    /// The end of a value's way from the store: a pod that consumes the traced Secret.
    Pod,
    /// Anything off the way from the store to the pods: other objects that name the Secret, and copies of its values.
    Elsewhere,
}

impl Finding {
    /// Creates a finding without a remedy. Its urgency follows from `severity`.
    pub fn new(severity: Severity, kind: FindingKind, message: impl Into<String>) -> Self {
        Self { severity, kind, message: message.into(), standing: severity.into(), ..Self::default() }
    }

    /// The copy that the finding is about, if any.
    pub fn copy(&self) -> Option<&TracedCopy> {
        match &self.kind {
            FindingKind::Copy(copy) => Some(copy),
            _ => None,
        }
    }
}

/// Returns the verdict and the standing of a Secret with these `findings`, for its report and its row alike.
pub(crate) fn conclusion(findings: &[Finding]) -> (Verdict, Standing) {
    let verdict = findings.iter().map(|it| it.severity.into()).max();
    let standing = findings.iter().map(|it| it.standing).max();
    (verdict.unwrap_or(Verdict::Current), standing.unwrap_or(Standing::Current))
}

/// Writes the findings of a report, with the lists that repeat a part of each.
pub(crate) fn serialize_for_report<S: Serializer>(
    findings: &[Finding],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Lists<'a> {
        broken: Vec<String>,
        undetermined: Vec<String>,
        warnings: Vec<String>,
        findings: &'a [Finding],
        finding_standings: Vec<Standing>,
        finding_details: Vec<Detail>,
    }
    #[derive(Serialize)]
    struct Detail {
        kind: &'static str,
    }

    let lines =
        |severity| findings.iter().filter(|it| it.severity == severity).map(ToString::to_string).collect();
    let detail = |finding: &Finding| Detail {
        kind: match finding.kind {
            FindingKind::StuckChange => "stuckChange",
            FindingKind::OldValue => "oldValue",
            _ => "other",
        },
    };
    let lists = Lists {
        broken: lines(Severity::Problem),
        undetermined: lines(Severity::Undetermined),
        warnings: lines(Severity::Warning),
        findings,
        finding_standings: findings.iter().map(|it| it.standing).collect(),
        finding_details: findings.iter().map(detail).collect(),
    };
    lists.serialize(serializer)
}

/// Writes the findings of a listing's row as their messages and their subjects.
pub(crate) fn serialize_for_row<S: Serializer>(
    findings: &[Finding],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Lists<'a> {
        findings: Vec<&'a str>,
        finding_subjects: Vec<Subject>,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    enum Subject {
        StuckChange,
        ExpiringCertificate,
        Object(String),
        Other,
    }

    let subject = |finding: &Finding| match &finding.kind {
        FindingKind::StuckChange => Subject::StuckChange,
        FindingKind::ExpiringCertificate => Subject::ExpiringCertificate,
        FindingKind::Object(object) => Subject::Object(object.to_string()),
        _ => Subject::Other,
    };
    let lists = Lists {
        findings: findings.iter().map(|it| it.message.as_str()).collect(),
        finding_subjects: findings.iter().map(subject).collect(),
    };
    lists.serialize(serializer)
}
