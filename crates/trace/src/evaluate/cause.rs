//! The causes of findings, and their sentences. No verdict or hold depends on a sentence.

use std::fmt;

use coffer_inventory::consumers::Holder;
use coffer_inventory::external::Entry;
use coffer_inventory::references::Usage;
use coffer_inventory::secret::Subject;
use coffer_model::ObjectRef;
use coffer_runtime::api::PODS;
use coffer_types::terminal::count;

use super::under_way::UnderWay;
use crate::output::finding::{Finding, FindingKind};
use crate::output::summary::OLD_VALUE_NOT_FOUND;
use crate::search::copies::OtherCopy;
use crate::search::holders::unchecked::{ListGap, UncheckedHolder};
use crate::search::losses::Loss;
use crate::search::owner::OwnerCondition;
use crate::search::vacancy::Vacancy;

/// Why a trace reports a finding. `Display` renders the finding's message.
pub(super) enum Cause<'a> {
    /// A rotation or a restart needs a person.
    StuckChange(&'a UnderWay),
    /// The named ExternalSecret has a problem.
    Sync(&'a ObjectRef, SyncCause<'a>),
    Owner(OwnerCause<'a>),
    /// The Secret from which this one is copied differs from it. The search has described how.
    OriginDiffers(&'a str),
    OriginUnknown(&'a str),
    Object(&'a Subject, ObjectCause),
    /// A credential or a certificate has expired, or is about to. Listings share these sentences.
    Expiry(Finding),
    Loss {
        key: &'a str,
        loss: Loss,
    },
    AtRest(AtRestCause<'a>),
    PodsNotListed {
        error: &'a str,
    },
    List(ListGap),
    /// It is unknown which value some pods have, or a key that they require is missing.
    Use(Uses<'a>),
    StaleUse(Uses<'a>, Replacement<'a>),
    /// Some pods have the current value in a file, but their programs have started before it was there.
    FileUpdated(Uses<'a>),
    /// Some pods of one workload do not work.
    Unhealthy {
        first: &'a Holder<'a>,
        pods: usize,
    },
    Vacancy(&'a Vacancy<'a>),
    MissingForReference {
        object: &'a ObjectRef,
        usage: &'a Usage,
        missing: &'a str,
    },
    Copy(&'a OtherCopy),
    OldValueInRecord {
        name: String,
        usage: &'a str,
    },
    UncheckedHolder {
        name: String,
        holder: &'a UncheckedHolder,
    },
    /// The old value that the user gave in a file was found nowhere. A finished rotation and a wrong file look the
    /// same, unless the Secret `has_changed` in its history.
    OldValueNotFound {
        has_changed: bool,
    },
}

/// What is wrong with an ExternalSecret. `evidence` describes the comparison with its stores.
pub(super) enum SyncCause<'a> {
    NotReady {
        why: &'a str,
    },
    Overdue {
        last_sync: &'a str,
    },
    Outdated,
    /// The operator reports that the immutable Secret lacks the store's values.
    Frozen {
        message: &'a str,
    },
    NeverRefreshes {
        was_edited: bool,
        evidence: &'a str,
    },
    EditWillBeUndone {
        evidence: &'a str,
        follows_undo: bool,
    },
    Edited,
    RemoteValueGone {
        evidence: &'a str,
    },
    NotRefreshed {
        evidence: &'a str,
        follows_undo: bool,
    },
    NotCompared {
        evidence: &'a str,
    },
    Pinned(&'a Entry),
    TemplateGetsOldValue,
    PinsAreOutdated,
    PinsAreNotCompared,
}

/// What is wrong with the Secret's manager, if that is not an ExternalSecret that trace can see. Without a `writer`, an
/// unknown ExternalSecret has written it.
pub(super) enum OwnerCause<'a> {
    Fails { owner: &'a ObjectRef, condition: &'a OwnerCondition },
    WriterUnreadable { writer: Option<&'a ObjectRef>, error: &'a str },
    WriterGone { writer: Option<&'a ObjectRef> },
    SourceUnreadable { owner: &'a ObjectRef },
}

/// What is wrong with the traced object itself.
#[derive(Clone, Copy)]
pub(super) enum ObjectCause {
    Unreadable,
    AbsentAndOptional,
    /// The Secret is gone, and `coffer trace --wait` has seen its last user move to another one.
    Departed,
    AbsentAndUnused,
    Absent,
    Deleting,
}

/// What is wrong with the encryption of the copy in the API server's storage.
pub(super) enum AtRestCause<'a> {
    Plaintext,
    /// The encryption configuration that the caller gave does not decrypt it.
    NotInGivenConfiguration {
        provider: &'a str,
        key: &'a str,
    },
    ServerLacksKey {
        provider: &'a str,
        key: &'a str,
    },
    KeyOnlyInMemory {
        key: &'a str,
    },
    NotUnderWriteKey {
        key: &'a str,
    },
    Unknown {
        why: &'a str,
    },
}

/// The pods of one workload that use the Secret in the same way and have the same verdict. They share a finding.
#[derive(Clone, Copy)]
pub(super) struct Uses<'a> {
    pub(super) first: &'a Holder<'a>,
    pub(super) pods: usize,
}

/// What will replace an old value in a pod, or why nothing will.
#[derive(Clone, Copy)]
pub(super) enum Replacement<'a> {
    /// A person has to restart the workload, with the command in the finding's remedy.
    RestartNeeded,
    RestartUnderWay,
    RestartOnHold,
    Rollout,
    KubeletSync,
    /// The kubelet of this node would give a new pod the same value.
    CachedOnNode(&'a str),
    StatefulSetWaits,
    Obstacle(&'a str),
    Unknown,
}

impl Cause<'_> {
    pub(super) fn kind(&self) -> FindingKind {
        match self {
            Self::StuckChange(_) => FindingKind::StuckChange,
            Self::StaleUse(..) => FindingKind::OldValue,
            Self::FileUpdated(_) => FindingKind::FileUpdated,
            Self::Expiry(finding) => finding.kind.clone(),
            Self::Object(_, ObjectCause::Departed) => FindingKind::Departed,
            Self::Copy(copy) => FindingKind::Copy(copy.traced()),
            _ => FindingKind::Other,
        }
    }
}

impl fmt::Display for Cause<'_> {
    /// Writes the message of the finding, a problem or doubt in the report on a Secret, without the command that fixes
    /// it. Most causes bring their own text.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StuckChange(change) => write!(out, "{}: {}", change.kind.label(), change.message),
            Self::Sync(external, cause) => cause.describe(external, out),
            Self::Owner(cause) => cause.describe(out),
            // The origin is the Secret from which this one is copied.
            Self::OriginDiffers(description) => out.write_str(description),
            Self::OriginUnknown(description) => {
                write!(out, "{description}; use --skip-source to check only this copy")
            }
            Self::Object(subject, cause) => cause.describe(subject, out),
            Self::Expiry(finding) => out.write_str(&finding.message),
            // The last change of the key has lost all or part of its value.
            Self::Loss { key, loss } => out.write_str(&loss.describe(key)),
            Self::AtRest(cause) => cause.describe(out),
            Self::PodsNotListed { error } => write!(out, "the consumers are unknown: {error}"),
            // A list request has left a gap in the search.
            Self::List(gap) => write!(out, "{gap}"),
            // It is unknown which value some pods have, or a key that they require is missing.
            Self::Use(uses) => write!(out, "{uses}: {}", uses.first.consumer.message),
            Self::StaleUse(uses, replacement) => replacement.describe(*uses, out),
            Self::FileUpdated(uses) => write!(
                out,
                "{uses} may still use an older value, unless it reads the file again, which \
                 coffer.dev/files-reread declares: {}",
                uses.first.consumer.message
            ),
            Self::Unhealthy { first: Holder { pod, consumer, .. }, pods } => {
                if pod.workload.kind == PODS.kind {
                    write!(out, "pod {}", consumer.pod)?;
                } else {
                    write!(out, "{} ({})", pod.workload, count(*pods, "pod"))?;
                }
                write!(out, " is {}: {}", consumer.label(), consumer.message)
            }
            // A workload lacks pods with the Secret.
            Self::Vacancy(vacancy) => write!(out, "{vacancy}"),
            Self::MissingForReference { object, usage, missing } => {
                write!(out, "{object} ({usage}): missing {missing}")
            }
            Self::Copy(copy) if copy.namespace().is_empty() => {
                write!(out, "{}: {}", copy.object, copy.message)
            }
            Self::Copy(copy) => write!(out, "{} in {}: {}", copy.object, copy.namespace(), copy.message),
            // An object has an old value only where normally nothing reads it, such as in its status.
            Self::OldValueInRecord { name, usage } => write!(out, "{name}: {usage}"),
            Self::UncheckedHolder { name, holder } => {
                write!(out, "{name} may hold an old value, which trace cannot check ({})", holder.usage)
            }
            // The old value that the user gave in a file was found nowhere.
            Self::OldValueNotFound { has_changed: true } => write!(
                out,
                "{OLD_VALUE_NOT_FOUND}: the Secret's history has other earlier values, so the file may be wrong"
            ),
            Self::OldValueNotFound { has_changed: false } => write!(
                out,
                "{OLD_VALUE_NOT_FOUND}: a finished rotation and a wrong file look alike once the history has ended, \
                 so log in with the file to confirm it"
            ),
        }
    }
}

impl SyncCause<'_> {
    /// Writes the message of a finding about the ExternalSecret `external`. `evidence` describes the comparison of the
    /// Secret with its stores. With `follows_undo`, the message also warns that a rotation was undone before.
    fn describe(&self, external: &ObjectRef, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotReady { why } => write!(out, "{external} is not ready: {why}"),
            Self::Overdue { last_sync } => write!(
                out,
                "{external} is overdue: its last sync was at {last_sync}; check that the operator is running"
            ),
            Self::Outdated => write!(out, "{external} was changed after its last sync"),
            // The Secret is immutable, and the operator reports that it lacks the store's values.
            Self::Frozen { message } => write!(out, "{external}: {message}"),
            Self::NeverRefreshes { was_edited, evidence } => {
                let edit = if *was_edited { ", which was edited" } else { "" };
                write!(out, "{external} never refreshes its Secret{edit}: {evidence}")
            }
            Self::EditWillBeUndone { evidence, follows_undo } => write!(
                out,
                "the Secret was edited after {external} wrote it, and a refresh undoes that: {evidence}{}",
                caution(*follows_undo)
            ),
            Self::Edited => write!(out, "the Secret was edited after {external} wrote it"),
            Self::RemoteValueGone { evidence } | Self::NotCompared { evidence } => {
                write!(out, "{external}: {evidence}")
            }
            Self::NotRefreshed { evidence, follows_undo } => {
                write!(out, "{external} is not refreshed yet: {evidence}{}", caution(*follows_undo))
            }
            Self::Pinned(Entry { remote, version, .. }) => {
                write!(out, "{external} pins version {version} of {remote}, so a newer one does not arrive")
            }
            Self::TemplateGetsOldValue => {
                write!(out, "the store still gives the old value to the template of {external}")
            }
            Self::PinsAreOutdated => {
                write!(out, "the store has newer values than the versions that {external} pins")
            }
            Self::PinsAreNotCompared => {
                write!(
                    out,
                    "the store could not be read for newer values than the versions that {external} pins"
                )
            }
        }
    }
}

/// Returns the warning to print before the advice to force a refresh, which the operator does not block after an
/// undo.
fn caution(follows_undo: bool) -> &'static str {
    if follows_undo {
        "; a rotation was undone, and a refresh delivers the undone value again if the store still has it"
    } else {
        ""
    }
}

impl OwnerCause<'_> {
    fn describe(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ADVICE: &str = "use --skip-source to check only the cluster";
        let name =
            |writer: &Option<&ObjectRef>| writer.map_or("an ExternalSecret".to_owned(), ToString::to_string);
        match self {
            Self::Fails { owner, condition } => write!(out, "{owner} reports {condition}"),
            Self::WriterUnreadable { writer, error } => {
                write!(out, "{} writes the Secret and cannot be read: {error}; {ADVICE}", name(writer))
            }
            Self::WriterGone { writer } => {
                write!(out, "{} wrote the Secret and no longer does; {ADVICE}", name(writer))
            }
            Self::SourceUnreadable { owner } => {
                write!(out, "{owner} manages the Secret, and trace cannot read its source; {ADVICE}")
            }
        }
    }
}

impl ObjectCause {
    fn describe(self, subject: &Subject, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let predicate = match self {
            Self::Unreadable => {
                "is stored, but the API server cannot decrypt or decode it; \
                 coffer audit --etcd-servers URL --config FILE names a key to restore"
            }
            Self::AbsentAndOptional => "does not exist, and every use of it is optional",
            Self::Departed => "is gone, and nothing uses it any more",
            Self::AbsentAndUnused => "does not exist; use -n to select another namespace",
            Self::Absent => "does not exist",
            Self::Deleting => "is being deleted",
        };
        write!(out, "{} {} {predicate}", subject.kind.lowercase(), subject.key)
    }
}

impl AtRestCause<'_> {
    fn describe(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plaintext => {
                out.write_str("the stored copy is plaintext: configure encryption, then rewrite it")
            }
            Self::NotInGivenConfiguration { provider, key } => write!(
                out,
                "the stored copy is under {provider} key {key}, which the encryption configuration does not \
                 decrypt: check that it is the server's, and do not restart the server without that key"
            ),
            Self::ServerLacksKey { provider, key } => write!(
                out,
                "the stored copy is under {provider} key {key}, and none of the server's keys decrypts it: \
                 put that key back into the encryption configuration and start the server again"
            ),
            Self::KeyOnlyInMemory { key } => write!(
                out,
                "the stored copy is under {key}, which is only in the server's memory: do not restart the server"
            ),
            Self::NotUnderWriteKey { key } => {
                write!(out, "the stored copy is under {key}, which is not the write key")
            }
            Self::Unknown { why } => out.write_str(why),
        }
    }
}

impl fmt::Display for Uses<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Holder { pod, kind, consumer, .. } = self.first;
        let usage = kind.at(&consumer.place);
        if pod.workload.kind == PODS.kind {
            write!(out, "pod {} ({usage})", consumer.pod)
        } else if pod.is_process() {
            write!(out, "{} ({usage})", pod.workload)
        } else {
            write!(out, "{} ({}, {usage})", pod.workload, count(self.pods, "pod"))
        }
    }
}

impl Replacement<'_> {
    fn describe(self, uses: Uses<'_>, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Holder { consumer, input, .. } = uses.first;
        let verb = if consumer.certain { "holds" } else { "may hold" };
        write!(out, "{uses} {verb} an older value")?;

        let evidence = &consumer.message;
        match self {
            Self::RestartNeeded => Ok(()),
            Self::RestartUnderWay => write!(out, ": {evidence}; its restart is under way"),
            Self::RestartOnHold => write!(out, ": {evidence}; its restart is on hold"),
            Self::Rollout => write!(out, ": {evidence}; a rollout is replacing it"),
            Self::KubeletSync => write!(out, ": {evidence}; wait for the kubelet's next sync"),
            Self::CachedOnNode(node) => write!(
                out,
                ": {evidence}; node {node} may cache an immutable predecessor, so stop all pods there that use the {} \
                 before you start another",
                input.kind
            ),
            Self::StatefulSetWaits => {
                write!(
                    out,
                    ": {evidence}; a StatefulSet may not replace a pod that is not ready until you delete it"
                )
            }
            Self::Obstacle(why) => write!(out, ": {evidence}; {why}"),
            Self::Unknown => write!(out, ": {evidence}"),
        }
    }
}
