//! What a person has to do about a listed Secret. Pure.

use coffer_inventory::consumers::settings::FileReads;
use coffer_inventory::{kinds, text};
use coffer_model::ObjectRef;
use coffer_runtime::api::ObjectKey;
use serde::Serialize;

use crate::output::standing::Standing;
use crate::search::options::Options;

/// One reason for a person to inspect a listed Secret.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Problem {
    /// What is wrong.
    pub kind: ProblemKind,
    /// How certain the problem is. A mere warning has the standing `Current`.
    pub standing: Standing,
    /// `KIND/NAME` of the workload or other object that has the problem, or "".
    pub object: String,
    /// When the problem began, in RFC 3339, or "".
    pub since: String,
    /// For a failed sync, the beginning of the message that its operator has recorded, or "".
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cause: String,
    /// The command that fixes or examines it.
    pub fix: String,
    #[serde(skip)]
    subject: Option<ObjectRef>,
}

/// The kind of a [`Problem`]. The variants are ordered so that a cause comes before its effects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ProblemKind {
    /// A rotation needs a person.
    RotationStuck,
    /// A workload has failed with the value, so no other is restarted.
    RestartHalted,
    /// A workload cannot be restarted.
    RestartBlocked,
    /// An ExternalSecret or a PushSecret is not ready.
    SyncFailed,
    /// An ExternalSecret or a PushSecret is late, or has not delivered its last change.
    SyncOverdue,
    /// The Secret differs from what its ExternalSecret wrote.
    Edited,
    /// An object needs the Secret or a key, and it does not exist.
    Missing,
    /// A certificate or a credential has expired.
    Expired,
    /// The Secret is being deleted.
    Deleting,
    /// A pod crashes or cannot start.
    Failing,
    /// A pod has an old value.
    Stale,
    /// A pod or a mirror is older than a write that may have changed nothing.
    PossiblyStale,
    /// The evidence does not show whether the value is current.
    #[default]
    Unverified,
    /// A program has started before its mounted file was updated, and may not have read it again.
    FileUpdated,
    /// A certificate expires soon.
    Expiring,
}

impl ProblemKind {
    /// Returns the name of this kind for display, such as "sync failed".
    pub fn label(self) -> &'static str {
        match self {
            Self::RotationStuck => "rotation stalled",
            Self::RestartHalted | Self::RestartBlocked => "restart stalled",
            Self::SyncFailed => "sync failed",
            Self::SyncOverdue => "sync overdue",
            Self::Edited => "edited",
            Self::Missing => "missing",
            Self::Expired => "expired",
            Self::Deleting => "deleting",
            Self::Failing => "failing",
            Self::Stale => "stale",
            Self::PossiblyStale => "possibly stale",
            Self::Unverified => "unverified",
            Self::FileUpdated => "file updated",
            Self::Expiring => "expiring",
        }
    }
}

impl Problem {
    /// Creates a problem without a `fix`, which the monitor does not need. [`Self::advise`] adds it.
    pub(crate) fn new(kind: ProblemKind, subject: Option<&ObjectRef>, since: Option<i64>) -> Self {
        Self {
            kind,
            standing: match kind {
                ProblemKind::PossiblyStale => Standing::PossiblyStale,
                ProblemKind::Unverified => Standing::Unknown,
                ProblemKind::FileUpdated | ProblemKind::Expiring => Standing::Current,
                _ => Standing::Stale,
            },
            object: subject.map(ToString::to_string).unwrap_or_default(),
            since: since.map(text::time).unwrap_or_default(),
            cause: String::new(),
            fix: String::new(),
            subject: subject.cloned(),
        }
    }

    /// Sets `fix` to the command that fixes or examines the problem. A restart is advised only with `may_restart`,
    /// since it could otherwise spread a bad value or disturb another restart.
    pub(crate) fn advise(&mut self, key: &ObjectKey, may_restart: bool, options: &Options) {
        let secret = format!("secret/{}", key.name);
        let (kind, name) = self.subject.as_ref().map_or(("", ""), |it| (&*it.kind, &*it.name));
        let is_restartable = kinds::CONTROLLERS.iter().any(|it| kinds::owner_kind(it) == kind);

        let mut arguments = vec![secret.as_str()];
        if options.file_reads == FileReads::OnceDespiteAnnotations {
            arguments.push("--files-read-once");
        }
        if options.verify {
            arguments.push("--verify");
        }

        let command = |program, arguments: &[&str]| options.command(program, &key.namespace, arguments);
        self.fix = match self.kind {
            ProblemKind::RotationStuck => command("coffer rotate", &[&format!("es/{name}"), "--status"]),
            ProblemKind::RestartHalted | ProblemKind::RestartBlocked => {
                command("coffer restart", &["--status"])
            }
            ProblemKind::SyncFailed if kind == kinds::EXTERNAL_SECRETS.kind => command("coffer check", &[]),
            ProblemKind::SyncFailed => command("kubectl describe", &[&self.object]),
            ProblemKind::Stale | ProblemKind::FileUpdated if may_restart && is_restartable => {
                command("coffer restart", &arguments)
            }
            ProblemKind::Stale | ProblemKind::PossiblyStale => command("coffer trace", &arguments),
            _ => command("coffer trace", &[&secret]),
        };
    }
}
