//! The reports. `docs/reference/json-output.md` documents their JSON form.
//!
//! These types cannot gain fields, and their strings are for display. `facts` has the typed evidence.

pub(crate) mod links;
pub(crate) mod standing;
pub(crate) mod summary;
pub(crate) mod waiver;

use std::collections::BTreeMap;
use std::fmt;

use coffer_inventory::consumers::Consumer;
use coffer_inventory::external::Source;
use coffer_inventory::list::Search;
use coffer_inventory::references::Reference;
use coffer_inventory::secret::{Secret, Timeline};
use coffer_inventory::text;
use coffer_inventory::verdict::Verdict;
use coffer_restart::Action;
use coffer_restart::advice::Decision;
use serde::Serialize;

/// The report on one Secret, from its source to its consumers. It contains no value, and no digest of one.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Life {
    /// The Secret's namespace.
    pub namespace: String,
    /// The Secret's name.
    pub name: String,
    /// The Secret's metadata, or `None` if it does not exist.
    pub secret: Option<SecretFacts>,
    /// The ExternalSecret that writes it, if one was found.
    pub source: Option<Source>,
    /// Further ExternalSecrets that write it.
    pub other_sources: Vec<Source>,
    /// `KIND/NAME` of the object that manages it, or "".
    pub owner: String,
    /// Encryption of the stored copy.
    pub at_rest: AtRest,
    /// Each use by a pod.
    pub consumers: Vec<Consumer>,
    /// The problems, from source to consumer.
    #[deprecated(note = "use `findings_of(Severity::Problem)`")]
    pub broken: Vec<String>,
    /// The sources and consumers whose state could not be determined.
    #[deprecated(note = "use `findings_of(Severity::Undetermined)`")]
    pub undetermined: Vec<String>,
    /// Findings that do not affect the verdict.
    #[deprecated(note = "use `findings_of(Severity::Warning)`")]
    pub warnings: Vec<String>,
    /// Everything that needs attention, from source to consumer.
    pub findings: Vec<Finding>,
    /// The parts that were not checked.
    pub not_checked: Vec<String>,
    /// The consuming pods, by controller.
    pub workloads: Vec<Workload>,
    /// The objects other than pods that refer to the Secret.
    pub references: Vec<Reference>,
    /// Other locations of the Secret's values.
    pub copies: Vec<ValueCopy>,
    /// The list requests that the report is based on, each with whether it succeeded.
    pub searched: Vec<Search>,
    /// Stale if a finding is a problem, otherwise unknown if one is undetermined.
    pub verdict: Verdict,
    /// The result in one line.
    pub summary: String,
}

impl Life {
    /// Every ExternalSecret that writes the Secret.
    pub fn sources(&self) -> impl Iterator<Item = &Source> {
        self.source.iter().chain(&self.other_sources)
    }

    /// The findings of one severity, from source to consumer.
    pub fn findings_of(&self, severity: Severity) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| finding.severity == severity)
    }

    /// The first problem, or else the first undetermined check.
    pub(crate) fn obstacle(&self) -> Option<&Finding> {
        self.findings_of(Severity::Problem).chain(self.findings_of(Severity::Undetermined)).next()
    }
}

/// Something that needs attention in the report on a Secret.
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

/// The Secret's metadata.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SecretFacts {
    /// Its `type`.
    pub secret_type: String,
    /// Its current resource version.
    pub resource_version: String,
    /// The names of its data keys.
    pub keys: Vec<String>,
    /// Whether it is immutable.
    pub immutable: bool,
    /// Whether it has a deletion timestamp.
    pub deleting: bool,
    /// The latest time at which each key can have changed, where there is evidence.
    pub changed: BTreeMap<String, String>,
    /// The expiry of the certificate in `tls.crt`, or "".
    pub certificate_expires: String,
}

impl SecretFacts {
    pub(crate) fn of(secret: &Secret, timeline: &Timeline) -> Self {
        let changed =
            |key: &String| Some((key.clone(), text::time(timeline.periods.get(key)?.first()?.since?)));
        Self {
            secret_type: secret.secret_type.clone(),
            resource_version: secret.version().to_owned(),
            keys: secret.data.keys().cloned().collect(),
            immutable: timeline.immutable,
            deleting: secret.metadata.deletion_timestamp.is_some(),
            changed: secret.data.keys().filter_map(changed).collect(),
            certificate_expires: secret.certificate_expiry().map(text::time).unwrap_or_default(),
        }
    }
}

/// How the Secret is encrypted in the API server's storage.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", tag = "state")]
pub enum AtRest {
    /// The copy is encrypted with a provider's key.
    Encrypted {
        /// The encryption provider.
        provider: String,
        /// The key's name.
        key: String,
        /// Whether a write would use another key now.
        stale: bool,
        /// Whether the server has a key that decrypts the copy.
        readable: bool,
        /// Whether the key is no longer in the server's configuration file, so that a restart would lose it.
        #[serde(rename = "onlyInMemory")]
        only_in_memory: bool,
    },
    /// The copy has a provider's prefix, but there were no keys to decrypt it with.
    Unverified {
        /// The encryption provider.
        provider: String,
        /// The key's name.
        key: String,
    },
    /// The copy is not encrypted.
    Plaintext,
    /// The encryption could not be determined.
    Unknown {
        /// Why the encryption could not be determined, as a phrase for the report.
        why: String,
    },
}

impl Default for AtRest {
    fn default() -> Self {
        Self::Unknown { why: "there is no stored copy".to_owned() }
    }
}

/// The consuming pods of one controller, or a pod without one.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Workload {
    /// The controller or pod, as `KIND/NAME`.
    pub name: String,
    /// The names of its consuming pods.
    pub pods: Vec<String>,
    /// The worst verdict of their uses. At best unknown if it should have pods and none runs.
    pub verdict: Verdict,
    /// The command that replaces its stale pods, or "".
    pub fix: String,
    /// Whether its stale pods are being replaced already, or wait for their turn in a restart.
    pub restarting: bool,
}

impl From<Decision<'_>> for Workload {
    fn from(decision: Decision<'_>) -> Self {
        Self {
            name: decision.workload.to_string(),
            pods: decision.pods.into_keys().map(str::to_owned).collect(),
            verdict: decision.verdict,
            fix: decision.fix.unwrap_or_default(),
            restarting: decision.action == Action::InProgress && decision.obstacle.is_none(),
        }
    }
}

/// Another location of the value, or of an earlier value.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct ValueCopy {
    /// The object that has the copy, as `KIND/NAME`.
    pub object: String,
    /// That object's namespace.
    pub namespace: String,
    /// How it was found, such as `sameRemoteKey`, `mirror` or `oldValue`.
    pub kind: &'static str,
    /// The data keys in which the copy is not up to date.
    pub keys: Vec<String>,
    /// Whether the copy is current.
    pub verdict: Verdict,
    /// The evidence for the verdict, as a sentence.
    pub message: String,
    /// The command that removes or examines it, or "".
    pub fix: String,
}

/// Every Secret of a cluster or namespace.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Overview {
    /// The worst verdict on any of the Secrets.
    pub verdict: Verdict,
    /// The result in one line.
    pub summary: String,
    /// The parts that were not checked.
    pub not_checked: Vec<String>,
    /// The list requests that the overview is based on, with their results.
    pub searched: Vec<Search>,
    /// The Secrets that exist or are referenced, by namespace and name.
    pub secrets: Vec<Row>,
}

/// One Secret in an [`Overview`].
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Row {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its `type`, or "".
    pub secret_type: String,
    /// Whether it exists.
    pub exists: bool,
    /// The verdict on its consumers, references, sync and certificate.
    pub verdict: Verdict,
    /// Whether the verdict is proven. It is false for "possibly stale" and unknown.
    pub certain: bool,
    /// The number of pods that use it.
    pub pods: usize,
    /// The number of its pods that are stale, possibly stale or failing, or lack a key.
    pub stale_pods: usize,
    /// The number of its pods that are undetermined or not ready.
    pub unknown_pods: usize,
    /// The number of references to the Secret by objects other than pods.
    pub references: usize,
    /// The state of its sync: `synced`, `failed`, `overdue`, `outdated` or `edited`, or "" without an ExternalSecret.
    pub sync: &'static str,
    /// The expiry of the certificate in `tls.crt`, or "".
    pub certificate_expires: String,
    /// Short descriptions of what needs attention.
    pub findings: Vec<String>,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use coffer_inventory::consumers::starts::PodStart;
    use coffer_inventory::external::Entry;
    use coffer_inventory::input::InputKind;
    use coffer_restart::{Action, Report, Step};
    use serde_json::{Value, json};

    use super::*;
    use crate::{FindingDetail, Listing, OwnerCondition, Trace, UncheckedHolder, UnderWay};

    fn paths(prefix: &str, value: &Value, into: &mut BTreeSet<String>) {
        for (key, member) in value.as_object().into_iter().flatten() {
            into.insert(format!("{prefix}{key}"));
            paths(&format!("{prefix}{key}."), member, into);
            paths(&format!("{prefix}{key}[]."), &member[0], into);
        }
    }

    #[test]
    fn every_field_of_the_json_output_is_documented() {
        let text = || "text".to_owned();
        let life = Life {
            secret: Some(SecretFacts::default()),
            source: Some(Source { entries: vec![Entry::default()], ..Source::default() }),
            at_rest: AtRest::Encrypted {
                provider: text(),
                key: text(),
                stale: false,
                readable: true,
                only_in_memory: false,
            },
            consumers: vec![Consumer { path: text(), ..Consumer::default() }],
            findings: vec![Finding::default()],
            workloads: vec![Workload::default()],
            references: vec![Reference::default()],
            copies: vec![ValueCopy::default()],
            searched: vec![Search::default()],
            ..Life::default()
        };
        let overview = Listing::from(Overview { secrets: vec![Row::default()], ..Overview::default() });
        let step = Step { name: text(), action: Action::Manual, message: text(), fix: text() };
        let restart =
            Report { namespace: text(), verdict: Verdict::Stale, workloads: vec![step], problems: vec![] };

        let mut found = BTreeSet::new();
        for report in [json!(life), json!(Trace::default()), json!(overview), json!(restart)] {
            paths("", &report, &mut found);
        }
        let nested = json!({
            "findingDetails": [FindingDetail::default()],
            "underWay": [UnderWay::default()],
            "ownerConditions": [OwnerCondition::default()],
            "uncheckedHolders": [UncheckedHolder::default()],
        });
        paths("", &nested, &mut found);
        paths("", &json!({"kind": InputKind::Secret, "starts": [PodStart::default()]}), &mut found);

        let page = include_str!("../../../../docs/reference/json-output.md");
        let documented = page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
        assert_eq!(found, documented.map(str::to_owned).collect());
    }
}
