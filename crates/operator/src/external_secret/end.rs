//! The result of one refresh, from which its status and its event follow. Pure.

use coffer_model::secret::Secret;
use coffer_resolver::ErrorKind;
use coffer_resolver::fetch::{FetchError, Fetched};
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::ApiError;
use coffer_types::names::is_config_map_key;
use coffer_types::time::{Timestamp, rfc3339};

use super::machine::{self, Ending, Next};
use super::refusal::{Refusal, named};
use crate::api::conditions::appended_cause;
use crate::api::denial::{INVALID_KEY, without_rendered_text};
use crate::credential::act::issue::Delivery;
use crate::internal;

/// How one refresh ended, and what is reported about it.
pub(crate) struct End {
    pub(super) ending: Ending,
    /// The error message for the event and the log, in upstream's wording.
    pub(super) detail: String,
    /// Added to the condition's message.
    pub(super) message: String,
    /// Name of the Secret that was written.
    pub(super) binding: Option<String>,
    /// Whether the target has the generated values.
    pub(super) delivery: Delivery,
    /// The time that the next refresh counts from, if it is not the start of this one.
    pub(super) since: Option<Timestamp>,
    /// Whether the refresh has failed, and the server also rejects what the target still has.
    pub(super) is_rejected: bool,
    /// Whether the refresh has failed because its store is down for all objects.
    pub(super) is_outage: bool,
}

impl End {
    /// A successful refresh, after which the Secret `name` has the values that were read.
    pub(super) fn written(name: &str) -> Self {
        Self { binding: Some(name.to_owned()), ..Ending::Synced.into() }
    }

    /// A refresh after which the Secret `name` keeps a token that may have been revoked.
    pub(super) fn unverified(name: &str) -> Self {
        Self { ending: Ending::TokenUnverified, ..Self::written(name) }
    }

    /// Sets the text that follows the standard message of the Ready condition.
    pub(super) fn with_message(self, message: impl Into<String>) -> Self {
        Self { message: message.into(), ..self }
    }

    /// Adds to a failure's message how long the credentials that the target keeps are valid, if they expire.
    pub(super) fn with_expiry(mut self, expires: Option<Timestamp>) -> Self {
        if let Some(expires) = expires {
            self.message += &format!("; a credential in the secret is valid only until {}", rfc3339(expires));
        }
        self
    }

    pub(super) fn with_delivery(self, delivery: Delivery) -> Self {
        Self { delivery, ..self }
    }
}

impl From<Ending> for End {
    fn from(ending: Ending) -> Self {
        // Only the code that writes the target can report a delivery as complete or uncertain.
        let retried = machine::conclude(ending).next == Next::BackOff;
        let delivery = if retried { Delivery::Rejected } else { Delivery::NotWanted };
        Self {
            ending,
            detail: String::new(),
            message: String::new(),
            binding: None,
            delivery,
            since: None,
            is_rejected: false,
            is_outage: false,
        }
    }
}

/// A refresh that has failed with `ending`. `detail` goes into the event and the log.
pub(super) fn failed(ending: Ending, detail: impl Into<String>) -> End {
    End { detail: detail.into(), ..End::from(ending) }
}

/// A refresh that could not read its sources. If several entries are absent, the message names them together.
pub(super) fn fetch_failed(spec: &Spec, error: &FetchError) -> End {
    let cause = if error.kind() == ErrorKind::Absent && 1 < error.absent.len() {
        let entries = Vec::from_iter(error.absent.iter().map(|entry| entry.describe_reference(spec)));
        format!("not found: {}", named(&entries))
    } else {
        error.explain(spec)
    };
    let end = failed(Ending::FetchFailed, error.to_string()).with_message(appended_cause(&cause));
    End { is_outage: error.is_outage(), ..end }
}

/// The part of the Ready message that names the optional entries which a sync has skipped, or "".
pub(super) fn absent_optional_entries(spec: &Spec, fetched: &Fetched) -> String {
    let items = Vec::from_iter(fetched.skipped.optional().map(|entry| entry.optional_item(spec)));
    if items.is_empty() {
        return String::new();
    }
    format!("; absent optional entries{}", appended_cause(&named(&items)))
}

/// A refresh that has left the target named `target` unchanged because of `refusal`.
pub(super) fn refused(target: &str, refusal: &Refusal) -> End {
    let ending = refusal.ending();
    let owned_by = |kind: &str, name: &str| {
        failed(ending, format!("unable to mutate secret {target}: {refusal}"))
            .with_message(format!(": {kind} {name} owns secret {target}; choose another target.name"))
    };
    match refusal {
        Refusal::Held(hold) => {
            failed(ending, format!("{target} was left as it is: {hold}")).with_message(format!(": {hold}"))
        }
        Refusal::OwnedByForeigner { kind, name, .. } => owned_by(kind, name),
        Refusal::OwnedByExternalSecret(name) => owned_by("ExternalSecret", name),
        Refusal::Immutable(_) => failed(ending, refusal.to_string())
            .with_message(format!(": secret {target} gets the new values only after it is deleted")),
        _ => failed(ending, refusal.to_string()),
    }
}

/// The remedy for an update that the API server has rejected, if it would change the type of the Secret, or "".
pub(super) fn changed_type(
    error: &ApiError,
    owner: &ExternalSecret,
    current: &Secret,
    wanted: &Secret,
) -> String {
    let [old, new] = [current, wanted].map(|it| it.secret_type.as_deref().unwrap_or("Opaque"));
    if error.code != 422 || old == new {
        return String::new();
    }
    // Any other Secret may hold the keys of other writers, and may not be created again.
    let deletion = if super::target::is_controlled_by(current, owner) {
        ", or delete the Secret, which is then created again with the new type and with new generated values"
    } else {
        ""
    };
    format!(
        "; the type of a Secret cannot change from {old} to {new}. Undo the edit of target.template.type{deletion}"
    )
}

/// The message for the API server's rejection of the Secret `wanted`, without secret bytes. It names invalid keys,
/// unless `templateFrom` may have rendered them from a value.
pub(super) fn rejection(error: &ApiError, owner: &ExternalSecret, wanted: &Secret) -> String {
    let message = without_rendered_text(&error.message);
    if !message.ends_with(INVALID_KEY) {
        return message;
    }
    let mut templates = owner.spec.iter().flat_map(|spec| &spec.target.template);
    let keys = if templates.any(|it| !it.template_from.is_empty()) {
        "(not shown, because templateFrom may have rendered it from a value)".to_owned()
    } else {
        let invalid = wanted.data.keys().filter(|key| !is_config_map_key(key).is_empty());
        named(&Vec::from_iter(invalid.map(|key| format!("{:?}", String::from_iter(key.chars().take(253))))))
    };
    format!(
        "{message} {keys}; a key has 1 to 253 ASCII letters, digits, '-', '_' or '.', so rename it, as with a rewrite"
    )
}

impl From<internal::Error> for End {
    fn from(error: internal::Error) -> Self {
        if error.is_conflict() {
            return Ending::Conflict.into();
        }
        let why = without_rendered_text(&error.to_string());
        failed(Ending::WriteFailed, &why).with_message(format!(": {why}"))
    }
}

/// Whether a write that failed with `error` may still have been applied. Only a 4xx other than a timeout rules that
/// out.
pub(super) fn delivery_after(error: &ApiError) -> Delivery {
    if (400..500).contains(&error.code) && error.code != 408 {
        Delivery::Rejected
    } else {
        Delivery::Uncertain
    }
}
