//! Server-side apply: merges one manager's configuration into an object.

use coffer_types::fields::{ApplyError, Conflicts};
use coffer_types::status::{Cause, Details};
use coffer_types::{Status, Value};

use super::options::FieldValidation;
use super::write::{Scope, warnings_of};

/// Performs a server-side apply: merges the configuration `applied` into `live`, or into an empty object if there is
/// none. `strict` has the messages about the configuration's duplicate keys.
pub(super) async fn run(
    scope: &mut Scope<'_>,
    live: Option<&Value>,
    applied: &Value,
    strict: &[String],
) -> Result<Value, Status> {
    let info = &scope.resource.info;
    let wire = &scope.resource.wire;
    let api_version = info.api_version();

    // Merge the configuration as this request's field manager. Without `force`, a conflict with another one fails.
    let mut outcome = scope
        .writer(&api_version)
        .apply(wire, &info.kind, live, applied, scope.options.force)
        .await
        .map_err(apply_failure)?;

    // The merge yields an untyped tree, which is decoded and defaulted, or nothing if the object stays as it is.
    let mut object = match outcome.object.take() {
        Some(tree) => wire.applied(tree).map_err(Status::plain)?,
        None => live.cloned().unwrap_or_else(Value::object),
    };
    // Write the new `managedFields`.
    outcome.finish(&mut object);

    // Ignore the duplicate keys, warn about them or fail, as the request's `fieldValidation` says.
    if !strict.is_empty() {
        let text = format!("error converting YAML to JSON: {}", strict.join(", "));
        match scope.options.validation {
            FieldValidation::Ignore => {}
            // A retry finds the same problems, and must not repeat the warnings.
            FieldValidation::Warn => {
                for line in strict.iter().flat_map(|text| warnings_of(text)) {
                    if !scope.warnings.contains(&line) {
                        scope.warnings.push(line);
                    }
                }
            }
            FieldValidation::Strict => {
                return Err(Status::bad_request(format!("error strict decoding patch: {text}")));
            }
        }
    }
    Ok(object)
}

fn apply_failure(error: ApplyError) -> Status {
    match error {
        ApplyError::BadRequest(text) => Status::bad_request(text),
        ApplyError::Conflicts(conflicts) => conflict(&conflicts),
        ApplyError::Failed(text) => Status::plain(text),
    }
}

fn conflict(conflicts: &Conflicts) -> Status {
    let mut status = Status::new(409, "Conflict", conflicts.to_string());
    let causes = conflicts.0.iter().map(|conflict| Cause {
        reason: "FieldManagerConflict".to_owned(),
        message: conflict.message(),
        field: conflict.field(),
    });
    status.details = Some(Box::new(Details { causes: causes.collect(), ..Details::default() }));
    status
}
