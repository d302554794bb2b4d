//! Decoding of a `spec` or `status`.

use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

/// A field of a `spec` has the wrong type. The decoder's own message is not kept: it quotes what it found, which
/// may be a password in a template.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("spec.{path} does not match the schema")]
pub struct DecodeError {
    path: String,
}

/// Decodes a `spec`. A null field counts as missing.
///
/// # Errors
/// If a field has the wrong type.
pub fn decode<T: DeserializeOwned + Default>(spec: &Json) -> Result<T, DecodeError> {
    if spec.is_null() {
        return Ok(T::default());
    }
    T::deserialize(spec).or_else(|_| {
        serde_path_to_error::deserialize(&without_nulls(spec))
            .map_err(|error| DecodeError { path: error.path().to_string() })
    })
}

/// Decodes a `spec` or `status` as far as possible, so that an invalid object can still be reported. Each top-level
/// field that cannot be decoded gets its default.
pub fn decode_partly<T: DeserializeOwned + Default>(fields: &Json) -> T {
    decode(fields).unwrap_or_else(|_| {
        let members = fields.as_object().into_iter().flatten();
        let valid = members.filter(|(name, value)| decode::<T>(&json!({*name: value})).is_ok());
        decode(&valid.map(|(name, value)| (name, value.clone())).collect()).unwrap_or_default()
    })
}

/// Removes null fields at every level. The API server drops them, but a manifest that is read from a file still has
/// them.
fn without_nulls(value: &Json) -> Json {
    match value {
        Json::Object(fields) => {
            let set = fields.iter().filter(|(_, value)| !value.is_null());
            set.map(|(name, value)| (name.clone(), without_nulls(value))).collect()
        }
        Json::Array(items) => items.iter().map(without_nulls).collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eso::external_secret::{Spec, Status};

    #[test]
    fn an_error_names_the_field_and_not_its_value() {
        let error = decode::<Spec>(&json!({"target": {"template": {"data": "hunter2"}}})).err().unwrap();
        assert_eq!(error.to_string(), "spec.target.template.data does not match the schema");
    }

    /// An ExternalSecret that seems never to have synced would generate its passwords again.
    #[test]
    fn one_invalid_field_does_not_hide_the_others() {
        for time in [json!("yesterday"), json!(7), Json::Null] {
            let status =
                json!({"refreshTime": time, "syncedResourceVersion": "1-a", "binding": {"name": "db"}});
            let status: Status = decode_partly(&status);
            assert_eq!((status.refresh_time, &*status.synced, &*status.binding), (None, "1-a", "db"));
        }
        let spec = json!({"target": {"name": "db"}, "dataFrom": [{"rewrite": [{"newer": {}}]}]});
        assert!(decode::<Spec>(&spec).is_err());
        assert_eq!(decode_partly::<Spec>(&spec).target.name, "db");
    }
}
