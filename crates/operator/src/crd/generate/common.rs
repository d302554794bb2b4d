//! Schemas of fields that several kinds have.

use std::collections::BTreeMap;

use schemars::JsonSchema;

pub(super) type Strings = BTreeMap<String, String>;

/// A key of a Secret or ConfigMap.
#[derive(JsonSchema)]
#[schemars(extend("minLength" = 1, "maxLength" = 253, "pattern" = "^[-._a-zA-Z0-9]+$"))]
pub(super) struct Key(String);

#[derive(JsonSchema)]
#[schemars(extend("format" = "date-time"))]
pub(super) struct Time(String);

#[derive(JsonSchema)]
pub(super) struct BriefCondition<Type = String> {
    /// Name of the condition.
    r#type: Type,
    /// True or False.
    status: String,
    /// Explanation of the status.
    message: Option<String>,
}

#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Condition<Type = String> {
    #[serde(flatten)]
    brief: BriefCondition<Type>,
    /// Cause of the status, as an identifier.
    reason: Option<String>,
    /// Time of the last change of status.
    last_transition_time: Option<Time>,
}

/// Selects objects that meet all requirements. An empty selector selects every object.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub(super) struct LabelSelector {
    /// Labels that must have exactly these values.
    match_labels: Option<Strings>,
    /// Set-based requirements.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    match_expressions: Option<Vec<Requirement>>,
}

#[derive(JsonSchema)]
struct Requirement {
    /// Name of the label.
    key: String,
    /// In, NotIn, Exists or DoesNotExist.
    operator: String,
    /// Operands of In and NotIn.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    values: Option<Vec<String>>,
}

/// Gives a type that has its own parser the schema of another type.
macro_rules! schema_of {
    ($parsed:ty, $schema:ty) => {
        impl JsonSchema for $parsed {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($parsed).replace("::", "_").into()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                <$schema>::json_schema(generator)
            }
        }
    };
}
schema_of!(crate::object::Selector, LabelSelector);
schema_of!(crate::external_secret::template::Template, super::external_secret::Template);
schema_of!(crate::generator::GeneratorRef, super::external_secret::GeneratorRef);
