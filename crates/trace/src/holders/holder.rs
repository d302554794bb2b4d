//! What a search has found. Pure.

use coffer_model::{HolderName, ObjectRef};
use coffer_runtime::api::ObjectKey;

/// The remedy for a process that has started with a credential without a rotation.
const RESTART: &str = "Restart it, or have Coffer do that: turn rotations on for this namespace, and add the \
                       annotation coffer.dev/retire";

/// A list has failed, so that any value may be held. It names the resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the {0} of a namespace cannot be listed. Let the operator list them")]
pub struct Unlisted(pub &'static str);

impl Unlisted {
    /// The failure to list the running processes.
    pub const PROCESSES: Self = Self("pods or the Leases");
}

/// Somebody who has or may have a value that is to end. It is displayed with its evidence and its remedy.
///
/// The value's namespace reads that text, so no variant names an object of another namespace that it could not know.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Holder {
    /// A container of this pod.
    #[error("pod {0} may have started with the credential, and still runs. {RESTART}")]
    Pod(String),
    /// The command of `coffer run` that has this Lease.
    #[error("the command of Lease {0} may have started with the credential, and still runs. {RESTART}")]
    Command(String),
    /// A process that reads a mirror or a reader's Secret in another namespace.
    #[error("a pod in another namespace may have started with the credential, and still runs. {RESTART}")]
    ProcessElsewhere,
    /// An object of the namespace that contains the value.
    #[error("{0} has a copy of the credential. Update or delete that copy")]
    Copy(ObjectRef),
    /// A mirror that has not followed its source.
    #[error("a mirror in another namespace has a copy of the credential. Update or delete that copy")]
    MirrorElsewhere,
    /// Anybody, because a list has failed.
    #[error(transparent)]
    Unlisted(#[from] Unlisted),

    /// The subject of a finding of a trace.
    #[error("{message}{}", override_advice.as_ref().map(|it| format!("; {it}")).unwrap_or_default())]
    Traced {
        /// The finding's message.
        message: String,
        /// How a person can make the rotation go on without it, if that is possible.
        override_advice: Option<String>,
    },
    /// A pod of a copy that was deleted or corrected.
    #[error("{copy} had an earlier value: {finding}")]
    OfFormerCopy {
        /// The copy.
        copy: HolderName,
        /// What its trace says about the pod.
        finding: String,
    },
    /// A copy of an earlier value of this isolated Secret.
    #[error("a copy in another namespace has an earlier value; {}", look_up(.0, ""))]
    HiddenCopy(ObjectKey),
    /// A pod of a copy of this isolated Secret.
    #[error("the pods of a copy in another namespace may have an earlier value; {}", look_up(.0, " --wait"))]
    OfHiddenCopy(ObjectKey),
    /// Anybody, because the search has failed with this error.
    #[error("the holders are unknown: {0}")]
    Unknown(String),

    /// A pod that could not be restarted right after a cut-over, with the reason.
    #[error("{0}")]
    Unrestartable(String),
    /// A copy of a password that is about to end.
    #[error(
        "{0} has a copy that nothing updates. Make it read the Secret, or remove the password from it and restart its pods"
    )]
    UnmanagedCopy(HolderName),
    /// A copy of the password that is about to end in this isolated Secret.
    #[error("another namespace has a copy of it; an administrator finds that with: {}", command(.0, " --wait"))]
    HiddenUnmanagedCopy(ObjectKey),
}

impl Holder {
    /// Whether it would outlast a cut-over for certain. A caller with other permissions or acknowledgements may not
    /// meet any other holder.
    pub fn prevents_cut_over(&self) -> bool {
        matches!(self, Self::Unrestartable(_) | Self::UnmanagedCopy(_) | Self::HiddenUnmanagedCopy(_))
    }
}

fn look_up(secret: &ObjectKey, flag: &str) -> String {
    format!("an administrator finds it in the operator's log, or with: {}", command(secret, flag))
}

fn command(ObjectKey { namespace, name }: &ObjectKey, flag: &str) -> String {
    format!("coffer trace -n {namespace} secret/{name}{flag}")
}
