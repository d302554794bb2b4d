//! The reports. `docs/reference/json-output.md` documents their JSON form.

pub(crate) mod finding;
pub(crate) mod standing;
pub(crate) mod summary;
pub(crate) mod waiver;

use std::collections::BTreeMap;

use coffer_inventory::secret::{Secret, Timeline};
use coffer_inventory::text;
use coffer_inventory::verdict::Verdict;
use coffer_restart::Action;
use coffer_restart::advice::Decision;
use serde::Serialize;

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
    /// The facts by which a rotation decides. Every copy has them here; one with a problem has them in its finding too.
    #[serde(skip)]
    pub traced: finding::TracedCopy,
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
    use crate::{Finding, ListedSecret, Listing, OwnerCondition, Trace, UncheckedHolder, UnderWay};
    use coffer_inventory::{consumers::Consumer, external::Source, list::Search, references::Reference};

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
        let trace = Trace {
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
            ..Trace::default()
        };
        let overview = Listing { secrets: vec![ListedSecret::default()], ..Listing::default() };
        let step = Step { name: text(), action: Action::Manual, message: text(), fix: text() };
        let restart =
            Report { namespace: text(), verdict: Verdict::Stale, workloads: vec![step], problems: vec![] };

        let mut found = BTreeSet::new();
        for report in [json!(trace), json!(overview), json!(restart)] {
            paths("", &report, &mut found);
        }
        let nested = json!({
            "atRest": AtRest::default(),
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
