//! The label selector of a custom resource.

use std::borrow::Cow;

use coffer_lang::label_selector::LabelSelector;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::Labels;

/// A label selector. An invalid one still parses, and reports its error when it is used.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(from = "Json")]
pub struct Selector(Result<LabelSelector, String>);

impl From<Json> for Selector {
    fn from(json: Json) -> Self {
        let decoded = coffer_types::codec::json::decode_untyped(json.to_string().as_bytes());
        Self(decoded.map_err(|error| error.to_string()).and_then(|decoded| {
            LabelSelector::from_object(Some(&decoded.object)).map_err(|error| error.to_string())
        }))
    }
}

impl Selector {
    /// Returns the parsed selector, or the message that says why it is invalid.
    pub fn valid(&self) -> Result<&LabelSelector, String> {
        self.0.as_ref().map_err(String::clone)
    }

    /// Whether the selector matches an object with these labels. An invalid selector matches nothing.
    pub fn matches(&self, labels: &Labels) -> bool {
        self.0.as_ref().is_ok_and(|selector| selector.matches_with(|key| labels.get(key).map(String::as_str)))
    }
}

impl JsonSchema for Selector {
    fn schema_name() -> Cow<'static, str> {
        "Selector".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "Selects objects that meet all requirements. An empty selector selects every object.",
            "type": "object",
            "x-kubernetes-map-type": "atomic",
            "properties": {
                "matchLabels": {
                    "description": "Labels that must have exactly these values.",
                    "type": "object",
                    "additionalProperties": {"type": "string"},
                },
                "matchExpressions": {
                    "description": "Set-based requirements.",
                    "type": "array",
                    "x-kubernetes-list-type": "atomic",
                    "items": {
                        "type": "object",
                        "required": ["key", "operator"],
                        "properties": {
                            "key": {"description": "Name of the label.", "type": "string"},
                            "operator": {"description": "In, NotIn, Exists or DoesNotExist.", "type": "string"},
                            "values": {
                                "description": "Operands of In and NotIn.",
                                "type": "array",
                                "x-kubernetes-list-type": "atomic",
                                "items": {"type": "string"},
                            },
                        },
                    },
                },
            },
        })
    }
}
