//! Shows a request that the API server has denied on the object that it holds up.
//!
//! Other failures pass by themselves. A denial lasts until a person changes a role or a policy, and that person looks
//! at the object, not at the operator's log.

use coffer_providers::denial::without_quoted_value;
use coffer_runtime::api::ApiError;
use coffer_runtime::events::{Recorder, Reference, Severity};

/// The reason of the event that reports a denial.
const REQUEST_DENIED: &str = "RequestDenied";
/// The end of a message that [`without_rendered_text`] has cut before a key.
pub(crate) const INVALID_KEY: &str = "data: Invalid key";

/// Whether the same request would be rejected again. A role or a quota gives 403, a webhook usually 400, an admission
/// policy or a validation 422, and a size limit 413.
pub(crate) fn is_denial(error: &ApiError) -> bool {
    matches!(error.code, 400 | 403 | 413 | 422)
}

/// Records a warning event on `about` if `error` is a denial.
pub(crate) fn report(recorder: &Recorder, about: &Reference, error: &ApiError) {
    if is_denial(error) {
        recorder.record(about, Severity::Warning, REQUEST_DENIED, without_rendered_text(&error.message));
    }
}

/// Cuts a validation message where the API server starts to quote a value, or a label, annotation or key, because a
/// template may have rendered that from a secret value.
pub(crate) fn without_rendered_text(message: &str) -> String {
    let message = &without_quoted_value(message);
    let labels = ["metadata.labels: Invalid value", "metadata.annotations: Invalid value"];
    let labels = labels.into_iter().filter_map(|text| Some((message.find(text)?, text)));
    let rules = ["a valid config key", "no more than 253", "must not be '.", "must not start with '..'"];
    let key = message.find("data[").filter(|_| rules.iter().any(|rule| message.contains(rule)));
    match labels.chain(key.map(|at| (at, INVALID_KEY))).min() {
        Some((at, text)) => format!("{}{text}", &message[..at]),
        None => message.clone(),
    }
}
