//! Builds the AdmissionRequest that webhooks receive and that expressions see as `request`.

use coffer_auth::ports::Admission;
use coffer_types::Value;
use coffer_types::meta::GroupVersionKind;

use super::rule::{Invocation, operation_name};

/// Builds an AdmissionRequest without its `uid`, `object` and `oldObject`.
///
/// `kind` and `resource` are those that matched, while `requestKind` and `requestResource` are the client's.
pub(super) fn admission_request(invocation: &Invocation, admission: &Admission<'_>) -> Value {
    let context = admission.context;
    let attributes = admission.attributes;
    let kind = |kind: &GroupVersionKind| {
        Value::from([
            ("group", Value::from(kind.group.as_str())),
            ("version", kind.version.as_str().into()),
            ("kind", kind.kind.as_str().into()),
        ])
    };
    let resource = |[group, version, resource]: [&str; 3]| {
        Value::from([("group", group), ("version", version), ("resource", resource)])
    };

    let requested = [attributes.group.as_str(), &attributes.version, &attributes.resource];
    let mut request = Value::from([
        ("kind", kind(&invocation.kind)),
        ("resource", resource(invocation.resource.each_ref().map(String::as_str))),
        ("requestKind", kind(context.forms.kind())),
        ("requestResource", resource(requested)),
        ("operation", operation_name(admission.operation).into()),
        ("dryRun", admission.dry_run.into()),
        ("options", context.options.clone()),
    ]);
    request.set_str(&["subResource"], &attributes.subresource);
    request.set_str(&["requestSubResource"], &attributes.subresource);
    request.set_str(&["name"], context.name);
    request.set_str(&["namespace"], &attributes.namespace);
    request.set(&["userInfo"], attributes.user.to_value());
    request
}
