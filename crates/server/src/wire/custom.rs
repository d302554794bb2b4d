//! The codec of custom resources, whose objects are JSON trees in which only `metadata` has a fixed type.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use coffer_crd::schema::Schema;
use coffer_crd::selectable::SelectableField;
use coffer_crd::validations::{self, Said};
use coffer_crd::{defaults, embedded, list_type, prune, validate};
use coffer_store::registry::{PreparedJson, Stored};
use coffer_types::codec::{json, transcode, yaml};
use coffer_types::meta::{Meta as _, split_api_version};
use coffer_types::schema::{self, Message, Shape, Type};
use coffer_types::validation::field::{FieldError, FieldErrors, Path, go_quote, to_status};
use coffer_types::{SecretBytes, Status, Value};

use super::Decoded;
use super::schemas::Schemas;
use crate::conversion::Converter;
use crate::negotiate::Media;

/// The codec of one version of a custom resource.
pub(crate) struct CustomWire {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) kind: String,
    /// Whether objects live in namespaces.
    pub(crate) namespaced: bool,
    /// Whether this is the version that is written to the store.
    pub(super) is_stored: bool,
    /// The position of this version in `spec.versions`.
    index: usize,
    /// The schemas of all versions.
    pub(crate) schemas: Arc<Schemas>,
    /// The `apiVersion` of the served version, which is also its key in `schemas`.
    api_version: String,
    /// The version's `selectableFields`, by which objects can be selected in addition to name and namespace.
    selectable: Vec<SelectableField>,
    /// The CRD's conversion webhook. If there is one, the registry converts objects before this codec reads them.
    pub(crate) converter: Option<Arc<Converter>>,
}

impl CustomWire {
    /// Builds the codec of one entry of `spec.versions`, given with its position.
    pub(crate) fn new(
        [group, kind]: [&str; 2],
        namespaced: bool,
        (index, version): (usize, &Value),
        schemas: Arc<Schemas>,
        converter: Option<Arc<Converter>>,
    ) -> Self {
        let name = version.str_at(&["name"]);
        Self {
            group: group.to_owned(),
            version: name.to_owned(),
            kind: kind.to_owned(),
            namespaced,
            is_stored: version.get("storage").and_then(Value::as_bool) == Some(true),
            index,
            api_version: coffer_types::meta::api_version(group, name),
            selectable: SelectableField::of_version(version),
            converter,
            schemas,
        }
    }

    /// Lists every field that a field selector may use.
    pub(crate) fn fields(&self) -> Vec<&str> {
        let own = self.selectable.iter().map(|field| field.name.as_str());
        let namespace = self.namespaced.then_some("metadata.namespace");
        std::iter::once("metadata.name").chain(namespace).chain(own).collect()
    }

    /// The value of one of the version's selectable fields. An object that cannot be read has none.
    pub(crate) fn selectable_value<'s>(&self, stored: &'s Stored, field: &str) -> Option<&'s str> {
        let position = self.selectable.iter().position(|own| own.name == field)?;
        let prepared = self.prepared(stored)?;
        let values = prepared.selectable(|| {
            let object = super::decode_custom(prepared.json()).unwrap_or_default();
            self.selectable.iter().map(|field| field.value(&object)).collect()
        });
        values.get(position).map(String::as_str)
    }

    pub(crate) fn api_version(&self) -> &str {
        &self.api_version
    }

    /// Structural schema of the served version.
    fn schema(&self) -> Option<&Schema> {
        self.schemas.of(&self.api_version)
    }

    /// Decodes the request body of a custom resource, checks its `apiVersion` and `kind`, and prunes and defaults it.
    /// The errors have upstream's wording.
    pub(super) fn decode(&self, body: &[u8], media: Media) -> Result<Decoded, Status> {
        let tree = match media {
            Media::Json => json::decode_untyped(body),
            Media::Yaml => yaml::decode_untyped(body),
            Media::Protobuf => return Err(Status::internal("no protobuf for a custom resource")),
        };
        let unrecognized = |why: &str| {
            Status::bad_request(format!(
                "the object provided is unrecognized (must be of type {}): {why} ({})",
                self.kind,
                super::summary(body)
            ))
        };
        let tree = tree.map_err(|error| match media {
            Media::Yaml => unrecognized(&error.0),
            _ => unrecognized(&format!("couldn't get version/kind; json parse error: {error}")),
        })?;
        if tree.object.is_null() && body.is_empty() {
            return Err(unrecognized("Object 'Kind' is missing in ''"));
        }
        if tree.object.as_object().is_none() {
            return Err(unrecognized(&format!(
                "couldn't get version/kind; json parse error: json: cannot unmarshal {} into Go value of type struct {{ APIVersion string \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \"json:\\\"kind,omitempty\\\"\" }}",
                tree.object.json_kind()
            )));
        }

        // The object must have this resource's kind and `apiVersion`.
        let mut object = tree.object;
        let api_version = object.api_version().to_owned();
        let kind = object.kind().to_owned();
        if kind.is_empty() {
            return Err(unrecognized(&format!("Object 'Kind' is missing in '{}'", "<content redacted>")));
        }
        let (group, _) = split_api_version(&api_version);
        if group == self.group && kind != self.kind {
            let error = FieldError::invalid(&Path::new("kind"), &kind, format!("must be {}", self.kind));
            return Err(to_status(group, &kind, object.name(), &[error]));
        }
        if api_version != self.api_version() {
            return Err(Status::bad_request(format!(
                "the API version in the data ({api_version}) does not match the expected API version ({})",
                self.api_version()
            )));
        }

        object.set_type(&self.api_version, &self.kind);
        // `accept` prunes and defaults the object. `strict_errors` are the parser's messages for `fieldValidation`.
        self.accept(object, tree.strict_errors).map_err(|why| {
            Status::bad_request(format!(
                "{} in version {} cannot be handled as a {}: {why}",
                self.kind,
                go_quote(&self.version),
                self.kind
            ))
        })
    }

    pub(super) fn check_patched(&self, tree: &Value) -> Result<(), Status> {
        let own = self.api_version();
        let api_version = tree.api_version();
        let kind = tree.kind();
        let (group, _) = split_api_version(api_version);
        let invalid = |field: &str, found: &str, wanted: &str| {
            let error = FieldError::invalid(&Path::new(field), found, format!("must be {wanted}"));
            Err(to_status(group, kind, tree.name(), &[error]))
        };
        if !kind.is_empty() && kind != self.kind {
            return invalid("kind", kind, &self.kind);
        }
        if !api_version.is_empty() && api_version != own {
            return invalid("apiVersion", api_version, own);
        }
        Ok(())
    }

    /// Types, prunes and defaults the result of a server-side apply. An applied `null` is kept, so that validation
    /// rejects it.
    pub(super) fn applied(&self, object: Value) -> Result<Value, String> {
        self.typed(object, Vec::new(), defaults::fill).map(|decoded| decoded.object)
    }

    /// Decodes an object's metadata by its schema, and prunes and defaults the rest. Messages about unknown fields
    /// are added to `strict`.
    pub(super) fn accept(&self, object: Value, strict: Vec<String>) -> Result<Decoded, String> {
        self.typed(object, strict, defaults::apply)
    }

    /// Checks that the result of an admission patch is an object with a kind, and decodes its metadata. Nothing is
    /// pruned or defaulted.
    pub(super) fn reshape(tree: &Value) -> Result<Value, String> {
        if tree.as_object().is_none() {
            return Err(format!(
                "json: cannot unmarshal {} into Go value of type map[string]interface {{}}",
                tree.json_kind()
            ));
        }
        if tree.kind().is_empty() {
            return Err("Object 'Kind' is missing in '<content redacted>'".to_owned());
        }
        let mut object = tree.clone();
        if let (Some(meta), Some(message)) = (tree.get("metadata"), meta_message()) {
            object.set(&["metadata"], json::retype(message, meta).map_err(|error| error.0)?.object);
        }
        Ok(object)
    }

    fn typed(
        &self,
        mut object: Value,
        mut strict: Vec<String>,
        default: fn(&mut Value, &Schema),
    ) -> Result<Decoded, String> {
        if object.as_object().is_none() {
            return Err(format!(
                "json: cannot unmarshal {} into Go value of type map[string]interface {{}}",
                object.json_kind()
            ));
        }
        if let (Some(meta), Some(message)) = (object.get("metadata"), meta_message()) {
            let typed = json::retype(message, meta).map_err(|error| error.0)?;
            strict.extend(
                typed.strict_errors.into_iter().map(|text| text.replace("field \"", "field \"metadata.")),
            );
            object.set(&["metadata"], typed.object);
        }

        object.set_type(&self.api_version, &self.kind);
        if let Some(schema) = self.schema() {
            let unknown = prune::prune(&mut object, schema);
            strict.extend(unknown.iter().map(|path| format!("unknown field {}", go_quote(path))));
            default(&mut object, schema);
        }
        Ok(Decoded { object, strict })
    }

    /// Returns the JSON of a stored object as this version serves it, or `None` if it cannot be read or has no name.
    /// It is pruned and defaulted at its first read, and shares the stored bytes unless that changes it.
    pub(super) fn prepared<'s>(&self, stored: &'s Stored) -> Option<&'s PreparedJson> {
        stored.findings.prepared(self.index, || PreparedJson::new(self.prepare(&stored.bytes)?))
    }

    fn prepare(&self, stored: &Bytes) -> Option<Bytes> {
        let unchanged = stored.slice(..stored.trim_ascii_end().len());
        if self.converter.is_some() {
            return Some(unchanged);
        }

        let mut json = Vec::with_capacity(2 * stored.len());
        json::encode_untyped(&self.decode_served(stored).ok()?, &mut json);
        let json = SecretBytes::new(json);
        if json.expose() == unchanged {
            return Some(unchanged);
        }
        // The copy has no spare capacity, and is wiped when the last reader is gone.
        Some(Bytes::from_owner(SecretBytes::new(json.expose().to_vec())))
    }

    /// Decodes a stored object in the served version.
    pub(super) fn read(&self, stored: &Stored) -> Result<Value, Status> {
        match self.prepared(stored) {
            Some(prepared) => super::decode_custom(prepared.json()).map_err(Status::internal),
            None => self.decode_served(&stored.bytes),
        }
    }

    /// Decodes only the type and the metadata of a stored object, without `managedFields`. No schema affects those.
    pub(super) fn metadata(&self, stored: &Stored) -> Result<Value, Status> {
        let metadata = transcode::decode_json_metadata(&stored.bytes).map_err(Status::internal)?;
        let mut object = Value::from([("metadata", metadata)]);
        object.set_type(&self.api_version, &self.kind);
        Ok(object)
    }

    /// Decodes, prunes and defaults a stored object, and gives it the served version.
    fn decode_served(&self, stored: &[u8]) -> Result<Value, Status> {
        let object = super::decode_custom(stored).map_err(Status::internal)?;
        if self.converter.is_some() {
            return Ok(object);
        }
        self.schemas.prune_and_default(object).map(|object| self.served(object)).map_err(Status::plain)
    }

    /// Converts a decoded object to the served version, without a webhook.
    pub(super) fn served(&self, mut object: Value) -> Value {
        self.schemas.rename(&mut object, &self.api_version, &self.kind);
        object
    }

    /// Evaluates the schema's CEL rules on an object. If the schema errors `found` so far are too basic for the rules
    /// to run, such as a wrong type, it returns an error that says so instead.
    pub(crate) fn validate_rules(&self, object: &Value, old: Option<&Value>, found: &FieldErrors) -> Said {
        let Some(schema) = self.schema() else { return Said::default() };
        let Some(rules) = self.schemas.rules(&self.api_version) else { return Said::default() };
        match validations::blocked(found) {
            Some(error) => Said { errors: vec![error], warnings: Vec::new() },
            None => rules.validate(object, old, schema),
        }
    }

    /// Validates an object against the schema, or only its status if `status_only` is set. `old` is the stored object
    /// of an update.
    pub(crate) fn validate(&self, object: &Value, old: Option<&Value>, status_only: bool) -> FieldErrors {
        let Some(schema) = self.schema() else { return FieldErrors::new() };
        let mut errors = if status_only {
            let status = object.get("status").zip(schema.properties.get("status"));
            let old = old.and_then(|old| old.get("status"));
            status.map(|(status, schema)| validate::validate_status(status, old, schema)).unwrap_or_default()
        } else {
            let mut errors = validate::validate(object, old, schema);
            errors.extend(embedded::validate(object, schema));
            errors
        };
        // Duplicates in sets and maps are tolerated if the old object already had some.
        if old.is_none_or(|old| list_type::validate(old, schema).is_empty()) {
            errors.extend(list_type::validate(object, schema));
        }
        errors
    }
}

/// Encodes and decodes the stored objects of a CRD.
pub(crate) struct CustomCodec {
    /// The codec of the storage version.
    pub(crate) stored: Arc<CustomWire>,
}

impl CustomCodec {
    /// Decodes, prunes and defaults a stored object, in the version in which it is stored.
    pub(super) fn decode(&self, stored: &[u8]) -> Result<Value, String> {
        let object = super::decode_custom(stored).map_err(|error| error.0)?;
        self.stored.schemas.prune_and_default(object)
    }

    /// Encodes an object of any version in the storage version.
    pub(super) fn encode(&self, object: &Value) -> Result<Vec<u8>, String> {
        let wire = &self.stored;
        let mut object = Cow::Borrowed(object);
        if object.api_version() != wire.api_version || object.kind() != wire.kind {
            wire.schemas.rename(object.to_mut(), &wire.api_version, &wire.kind);
        }

        let mut out = Vec::with_capacity(1024);
        json::encode_untyped(&object, &mut out);
        out.push(b'\n');
        Ok(out)
    }
}

/// Returns the schema of ObjectMeta.
fn meta_message() -> Option<&'static Message> {
    let secret = schema::lookup("", "v1", "Secret")?;
    match secret.message.field("metadata")?.shape {
        Shape::One(Type::Message(message)) => Some(message),
        _ => None,
    }
}
