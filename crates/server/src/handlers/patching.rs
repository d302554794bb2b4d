//! Parses patches and applies them to objects. Server-side apply is in [`super::applying`].

use coffer_types::codec::limits::MAX_STRICT_ERRORS;
use coffer_types::fields::numbers;
use coffer_types::meta::Meta as _;
use coffer_types::patch::json::JsonPatchError;
use coffer_types::patch::strategic::StrategicError;
use coffer_types::validation::field::{FieldError, Path, Shown, go_quote, to_status};
use coffer_types::{Status, Value, patch as patches};

use super::applying;
use super::options::FieldValidation;
use super::write::Scope;
use crate::negotiate::Offers;
use crate::wire;

/// The type of a patch, as its `Content-Type` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Json,
    Merge,
    Strategic,
    /// Server-side apply.
    Apply,
}

impl Kind {
    pub(super) fn parse(content_type: &str, offers: Offers) -> Result<Self, Status> {
        let name = content_type.split(';').next().unwrap_or_default().trim();
        match name {
            "application/json-patch+json" => Ok(Self::Json),
            "application/merge-patch+json" => Ok(Self::Merge),
            "application/strategic-merge-patch+json" if offers != Offers::Custom => Ok(Self::Strategic),
            "application/apply-patch+yaml" => Ok(Self::Apply),
            _ => Err(unsupported(offers)),
        }
    }
}

fn unsupported(offers: Offers) -> Status {
    if offers == Offers::Custom {
        return Status::new(
            415,
            "UnsupportedMediaType",
            "the body of the request was in an unknown format - accepted media types include: \
             application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml",
        );
    }
    let mut status = Status::new(415, "UnsupportedMediaType", "415: Unsupported Media Type");
    status.details = Some(Box::default());
    status
}

/// A decoded patch.
pub(crate) struct Patch {
    pub(crate) kind: Kind,
    body: Value,
    /// The messages about duplicate keys in the configuration of a server-side apply.
    strict: Vec<String>,
}

impl Patch {
    /// Decodes a patch and checks its shape. Unknown and duplicate fields are handled as `fieldValidation` requests.
    pub(super) fn parse(kind: Kind, bytes: &[u8], scope: &mut Scope<'_>) -> Result<Self, Status> {
        if kind == Kind::Apply {
            return Self::parse_applied(bytes);
        }

        let mut decoded = match wire::decode_untyped(bytes) {
            Ok(decoded) => decoded,
            Err(error) => {
                return Err(match kind {
                    // Upstream parses a merge patch late, and drops the parser's message.
                    Kind::Merge | Kind::Strategic | Kind::Json => Status::bad_request("invalid JSON patch"),
                    Kind::Apply => Status::bad_request(format!("error decoding patch: {error}")),
                });
            }
        };

        // A JSON patch must be an array, and the other types must be objects.
        if kind == Kind::Json && !matches!(decoded.object, Value::Array(_) | Value::Null) {
            return Err(Status::bad_request(format!(
                "error decoding patch: json: cannot unmarshal {} into Go value of type []handlers.jsonPatchOp",
                decoded.object.json_kind()
            )));
        }

        // Note the unknown members of a JSON patch's operations, next to the parser's messages about duplicate keys.
        if let (Kind::Json, Value::Array(operations)) = (kind, &mut decoded.object) {
            decoded.strict_errors.extend(unknown_members(operations)?);
        }
        if kind == Kind::Merge && decoded.object.is_null() {
            return Err(Status::bad_request("Invalid JSON Patch"));
        }
        if kind == Kind::Merge && decoded.object.as_object().is_none() {
            return Err(Status::bad_request(format!(
                "error decoding patch: json: cannot unmarshal {} into Go value of type map[string]interface {{}}",
                decoded.object.json_kind()
            )));
        }
        if kind == Kind::Strategic && !matches!(decoded.object, Value::Object(_) | Value::Null) {
            return Err(Status::bad_request(format!(
                "json: cannot unmarshal {} into Go value of type map[string]interface {{}}",
                decoded.object.json_kind()
            )));
        }

        // Ignore the unknown and duplicate fields, warn about them or fail.
        if !decoded.strict_errors.is_empty() {
            match scope.options.validation {
                FieldValidation::Ignore => {}
                FieldValidation::Warn => scope.warnings.extend(decoded.strict_errors),
                FieldValidation::Strict => {
                    return Err(invalid(&format!(
                        "strict decoding error: {}",
                        decoded.strict_errors.join(", ")
                    )));
                }
            }
        }
        Ok(Self { kind, body: decoded.object, strict: Vec::new() })
    }

    /// Decodes the configuration of a server-side apply. As upstream, its duplicate keys are reported only after the
    /// merge.
    fn parse_applied(bytes: &[u8]) -> Result<Self, Status> {
        let decoded = wire::decode_yaml(bytes)
            .map_err(|error| Status::bad_request(format!("error encoding patch: {error}")))?;
        let mut body = decoded.object;
        if !matches!(body, Value::Object(_) | Value::Null) {
            return Err(Status::bad_request(format!(
                "error decoding patch: error unmarshaling JSON: while decoding JSON: json: cannot unmarshal {} into Go value of type map[string]interface {{}}",
                body.json_kind()
            )));
        }
        numbers::read_numbers(&mut body);
        Ok(Self { kind: Kind::Apply, body, strict: decoded.strict_errors })
    }

    /// Builds the object that the patch creates when none exists. Only a server-side apply can, and other patches get
    /// 404.
    pub(super) async fn new_object(&self, scope: &mut Scope<'_>) -> Result<Value, Status> {
        let info = &scope.resource.info;
        if self.kind != Kind::Apply {
            return Err(Status::not_found(&info.group, &info.plural, &scope.name));
        }
        scope.inherits_labels = info.is_job() && self.body.labels().is_empty();
        let mut new = applying::run(scope, None, &self.body, &self.strict).await?;
        if !new.uid().is_empty() {
            let why = format!(
                "uid mismatch: the provided object specified uid {}, and no existing object was found",
                new.uid()
            );
            return Err(Status::conflict(&info.group, &info.plural, &scope.name, why));
        }
        check_identity(scope, &mut new)?;
        Ok(new)
    }

    /// Applies the patch to `old`, and returns the typed and defaulted result. Unknown fields in it are handled as
    /// `fieldValidation` requests, and it must keep the name and namespace in the URL.
    pub(super) async fn apply(&self, scope: &mut Scope<'_>, old: &Value) -> Result<Value, Status> {
        if self.kind == Kind::Apply {
            let mut new = applying::run(scope, Some(old), &self.body, &self.strict).await?;
            check_identity(scope, &mut new)?;
            return Ok(new);
        }

        // The other types of patch work on the object as a client sees it in JSON.
        let mut document = patches::to_json_form(old);
        let patched = match self.kind {
            Kind::Json => {
                patches::json::apply(&mut document, &self.body).map_err(json_failure)?;
                document
            }
            Kind::Merge => patches::merge::apply(document, self.body.clone()),
            Kind::Strategic => {
                let body = if self.body.is_null() { Value::object() } else { self.body.clone() };
                scope.resource.wire.strategic(document, body).map_err(strategic_failure)?
            }
            Kind::Apply => document,
        };

        scope.resource.wire.check_patched(&patched)?;
        // Decode the patched JSON by the kind's schema. `strict` receives the messages about unknown fields.
        let decoded = scope.resource.wire.retype(&patched).map_err(|error| invalid(&error))?;
        if !decoded.strict.is_empty() {
            match scope.options.validation {
                FieldValidation::Ignore => {}
                FieldValidation::Warn => {
                    // A retry finds the same problems, and must not repeat the warnings.
                    for text in decoded.strict {
                        if !scope.warnings.contains(&text) {
                            scope.warnings.push(text);
                        }
                    }
                }
                FieldValidation::Strict => {
                    return Err(invalid(&format!("strict decoding error: {}", decoded.strict.join(", "))));
                }
            }
        }

        let mut new = decoded.object;
        check_identity(scope, &mut new)?;
        Ok(new)
    }
}

/// Checks that the patched object still has the name and namespace in the URL.
fn check_identity(scope: &Scope<'_>, new: &mut Value) -> Result<(), Status> {
    let own = new.name().to_owned();
    let wanted = scope.name.as_str();
    if own != wanted {
        return Err(Status::bad_request(if own.is_empty() {
            format!(
                "the name of the object ({wanted} based on URL) was undeterminable: name must be provided"
            )
        } else {
            format!("the name of the object ({own}) does not match the name on the URL ({wanted})")
        }));
    }
    scope.ensure_namespace(new)
}

/// Returns the 422 for an invalid result of a patch. Upstream prints the whole object here, secrets included, but
/// this redacts it.
fn invalid(text: &str) -> Status {
    let error = FieldError::invalid(&Path::new("patch"), Shown::redacted(), text);
    to_status("", "", "", &[error])
}

fn json_failure(error: JsonPatchError) -> Status {
    match error {
        JsonPatchError::Malformed(text) => Status::bad_request(format!("error decoding patch: {text}")),
        JsonPatchError::TooManyOperations(_) => {
            Status::new(413, "RequestEntityTooLarge", format!("Request entity too large: {error}"))
        }
        JsonPatchError::Failed(text) => {
            let mut status =
                Status::new(422, "Invalid", "the server rejected our request due to an error in our request");
            status.details = Some(Box::default());
            status.with_internal(text)
        }
    }
}

fn strategic_failure(error: StrategicError) -> Status {
    match error {
        StrategicError::BadRequest(text) => Status::bad_request(text),
        StrategicError::Unprocessable(text) => Status::new(422, "Invalid", text),
        StrategicError::Internal(text) => Status::plain(text),
    }
}

/// Checks the operations of a JSON patch as Go decodes structs: null becomes an empty operation, and a wrong type is
/// an error. Returns a message for each unknown member.
fn unknown_members(operations: &mut [Value]) -> Result<Vec<String>, Status> {
    let mistyped = |found: &Value, into: &str| {
        Status::bad_request(format!(
            "error decoding patch: json: cannot unmarshal {} into Go {into}",
            found.json_kind()
        ))
    };
    let mut unknown = Vec::new();
    for (index, operation) in operations.iter_mut().enumerate() {
        if operation.is_null() {
            *operation = Value::object();
        }
        let members =
            operation.as_object().ok_or_else(|| mistyped(operation, "value of type handlers.jsonPatchOp"))?;
        for (name, member) in members {
            match (name.as_str(), member) {
                ("value", _) | ("op" | "path" | "from", Value::String(_) | Value::Null) => {}
                ("op" | "path" | "from", _) => {
                    return Err(mistyped(member, &format!("struct field jsonPatchOp.{name} of type string")));
                }
                _ if unknown.len() == MAX_STRICT_ERRORS => {}
                _ => unknown
                    .push(format!("json patch unknown field {}", go_quote(&format!("[{index}].{name}")))),
            }
        }
    }
    Ok(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_types_name_the_form() {
        for (text, offers, expected) in [
            ("application/json-patch+json", Offers::BuiltIn, Ok(Kind::Json)),
            ("application/merge-patch+json; charset=utf-8", Offers::Custom, Ok(Kind::Merge)),
            ("application/strategic-merge-patch+json", Offers::BuiltIn, Ok(Kind::Strategic)),
            ("application/strategic-merge-patch+json", Offers::Custom, Err(415)),
            ("application/apply-patch+yaml", Offers::BuiltIn, Ok(Kind::Apply)),
            ("application/apply-patch+yaml", Offers::Custom, Ok(Kind::Apply)),
            ("application/apply-patch+cbor", Offers::BuiltIn, Err(415)),
            ("application/json", Offers::BuiltIn, Err(415)),
            ("", Offers::BuiltIn, Err(415)),
        ] {
            assert_eq!(Kind::parse(text, offers).map_err(|status| status.code), expected, "{text}");
        }
    }
}
