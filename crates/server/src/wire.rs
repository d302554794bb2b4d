//! Decodes and encodes the objects of one resource: built-in kinds by their schema tables, and custom resources as
//! JSON.
//!
//! Only this module knows the codecs. No error message holds a value of an object.

mod custom;
pub(crate) mod events;
mod fields;
mod frames;
mod list;
pub(crate) mod schemas;
mod storage;

use std::sync::Arc;

use coffer_auth::ports::UndecodablePatch;
use coffer_lang::field_selector::{FieldSelector, FieldSelectorError};
use coffer_store::registry::Stored;
use coffer_types::codec::transcode::{Part, Source};
use coffer_types::codec::{DecodeError, autoscaling, json, proto, yaml};
use coffer_types::meta::{self, Meta as _};
use coffer_types::schema::{self, Kind};
use coffer_types::validation::field::go_quote;
use coffer_types::{Status, Value};
use data_encoding::HEXLOWER;

pub(crate) use self::custom::{CustomCodec, CustomWire};
pub(crate) use self::fields::Writer;
pub(crate) use self::frames::{bookmark, event_frame};
pub(crate) use self::list::TranscodedList;
pub(crate) use self::storage::{StorageCodec, decode_custom};
use crate::negotiate::{Media, MetaVersion};
use crate::resources::info::ResourceInfo;
use crate::resources::strategy::Strategy;

/// An upper bound on the bytes that a `resourceVersion` and a separator add to the JSON of an object.
const REVISION_BYTES: usize = 48;

/// A decoded request body.
#[derive(Debug)]
pub(crate) struct Decoded {
    /// The object, with its defaults filled in.
    pub(crate) object: Value,
    /// One message for each unknown or duplicate field. `fieldValidation` decides what happens to them.
    pub(crate) strict: Vec<String>,
}

/// The codecs of one version of a resource.
#[derive(Clone)]
pub(crate) enum Wire {
    BuiltIn(BuiltInWire),
    Custom(Arc<CustomWire>),
}

/// How the stored form of a built-in object differs from the served one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoredForm {
    /// The object is stored as it is served.
    Same,
    /// An `events.k8s.io` Event is stored as a core Event.
    CoreEvent,
    /// A CustomResourceDefinition is stored as `v1beta1`, in JSON.
    Definition,
    /// The object is stored with the same fields under this other version.
    Version(&'static str),
    /// The object is always stored as JSON, whatever the storage media type.
    Json,
    /// An `autoscaling/v1` HorizontalPodAutoscaler is stored as `v2`.
    Autoscaler,
}

impl StoredForm {
    fn of(group: &str, version: &str, kind: &str) -> Self {
        if (group, version, kind) == ("autoscaling", "v1", "HorizontalPodAutoscaler") {
            return Self::Autoscaler;
        }
        match (group, kind) {
            ("events.k8s.io", "Event") => Self::CoreEvent,
            ("apiextensions.k8s.io", "CustomResourceDefinition") => Self::Definition,
            ("apiregistration.k8s.io", "APIService") => Self::Json,
            ("resource.k8s.io", "DeviceTaintRule") => Self::Version("v1beta2"),
            ("storagemigration.k8s.io", "StorageVersionMigration") => Self::Version("v1beta1"),
            _ => Self::Same,
        }
    }
}

/// The codecs of a built-in kind, which are driven by its schema tables.
#[derive(Clone)]
pub(crate) struct BuiltInWire {
    /// The schema of the served kind.
    kind: &'static Kind,
    /// The schema of the kind's list, if it has one.
    list: Option<&'static Kind>,
    /// How the stored form differs from the served one.
    stored: StoredForm,
    /// Fills in the defaults of a decoded object.
    strategy: Option<Arc<dyn Strategy>>,
}

impl Wire {
    /// Returns the codecs of a built-in kind, or `None` if there is no such kind.
    pub(crate) fn built_in(
        group: &str,
        version: &str,
        kind: &str,
        strategy: Option<Arc<dyn Strategy>>,
    ) -> Option<Self> {
        let list = schema::lookup(group, version, &format!("{kind}List"));
        let stored = StoredForm::of(group, version, kind);
        let kind = schema::lookup(group, version, kind)?;
        Some(Self::BuiltIn(BuiltInWire { kind, list, stored, strategy }))
    }

    /// Decodes a request body, checks its type and fills in its defaults.
    pub(crate) fn decode(&self, body: &[u8], media: Media) -> Result<Decoded, Status> {
        match self {
            Self::BuiltIn(wire) => wire.decode(body, media),
            Self::Custom(wire) => wire.decode(body, media),
        }
    }

    /// Converts the untyped result of a patch into a typed and defaulted object. The error is the decoder's message.
    pub(crate) fn retype(&self, tree: &Value) -> Result<Decoded, String> {
        match self {
            Self::BuiltIn(wire) => {
                let (api_version, kind) = wire.named(tree);
                match wire.type_mismatch(&api_version, &kind) {
                    None => {}
                    Some(TypeMismatch::Kind(why)) => return Err(why.to_string()),
                    Some(TypeMismatch::Version) => {
                        return Err(format!(
                            "the API version in the data ({}) does not match the expected API version ({})",
                            tree.api_version(),
                            wire.kind.api_version()
                        ));
                    }
                }

                let decoded = json::retype(wire.kind.message, tree).map_err(|error| error.to_string())?;
                let mut object = decoded.object;
                object.set_type(&wire.kind.api_version(), wire.kind.kind);
                wire.default(&mut object);
                Ok(Decoded { object, strict: decoded.strict_errors })
            }
            Self::Custom(wire) => wire.accept(tree.clone(), Vec::new()),
        }
    }

    /// Converts the untyped result of an admission patch into a typed object, without filling in defaults.
    ///
    /// The unknown fields of a built-in kind are dropped and returned as messages. Those of a custom resource are
    /// kept, and are pruned when it is read.
    pub(crate) fn reshape(&self, tree: &Value) -> Result<(Value, Vec<String>), UndecodablePatch> {
        match self {
            Self::BuiltIn(wire) => {
                let (api_version, kind) = wire.named(tree);
                match wire.type_mismatch(&api_version, &kind) {
                    None => {}
                    Some(TypeMismatch::Kind(error)) => return Err(error),
                    Some(TypeMismatch::Version) => {
                        return Err(UndecodablePatch::Invalid(not_registered(&api_version, &kind)));
                    }
                }

                let decoded = json::retype(wire.kind.message, tree)
                    .map_err(|error| UndecodablePatch::Invalid(error.0))?;
                let mut object = decoded.object;
                object.set_type(&wire.kind.api_version(), wire.kind.kind);
                Ok((object, decoded.strict_errors))
            }
            Self::Custom(_) => {
                Ok((CustomWire::reshape(tree).map_err(UndecodablePatch::Invalid)?, Vec::new()))
            }
        }
    }

    /// Fills in the defaults of the version that the object is in.
    pub(crate) fn fill_defaults(&self, object: &mut Value) {
        match self {
            Self::BuiltIn(wire) => wire.default(object),
            Self::Custom(wire) => wire.schemas.fill_defaults(object),
        }
    }

    /// Rejects a patch that changes the `kind` or `apiVersion` of a custom resource.
    pub(crate) fn check_patched(&self, tree: &Value) -> Result<(), Status> {
        match self {
            Self::BuiltIn(_) => Ok(()),
            Self::Custom(wire) => wire.check_patched(tree),
        }
    }

    /// Converts the result of a server-side apply into a typed and defaulted object.
    pub(crate) fn applied(&self, tree: Value) -> Result<Value, String> {
        match self {
            Self::BuiltIn(_) => self.retype(&tree).map(|decoded| decoded.object),
            Self::Custom(wire) => wire.applied(tree),
        }
    }

    /// Converts a decoded object from the storage version to the served version.
    pub(crate) fn served(&self, object: Value) -> Value {
        match self {
            Self::BuiltIn(wire) if wire.stored == StoredForm::Autoscaler => autoscaling::to_v1(&object),
            Self::BuiltIn(_) => object,
            Self::Custom(wire) => wire.served(object),
        }
    }

    /// Returns the result of a dry run as a read would return it. That of a custom resource gets the defaults of the
    /// fields that the write has dropped, such as `status`.
    pub(crate) fn as_read(&self, object: Value) -> Result<Value, Status> {
        match self {
            Self::BuiltIn(_) => Ok(object),
            Self::Custom(wire) => {
                wire.accept(object, Vec::new()).map(|read| read.object).map_err(Status::plain)
            }
        }
    }

    /// Whether a request body is an object that has labels before its defaults are filled in.
    pub(crate) fn has_labels(&self, body: &[u8], media: Media) -> bool {
        let decoded = match self {
            Self::BuiltIn(wire) => BuiltInWire { strategy: None, ..wire.clone() }.decode(body, media),
            Self::Custom(wire) => wire.decode(body, media),
        };
        decoded.is_ok_and(|decoded| !decoded.object.labels().is_empty())
    }

    /// Applies a strategic merge patch to a tree in JSON form.
    pub(crate) fn strategic(
        &self,
        document: Value,
        patch: Value,
    ) -> Result<Value, coffer_types::patch::strategic::StrategicError> {
        match self {
            Self::BuiltIn(wire) => coffer_types::patch::strategic::apply(document, patch, wire.kind.message),
            Self::Custom(_) => {
                Err(coffer_types::patch::strategic::StrategicError::BadRequest("invalid JSON document"))
            }
        }
    }

    /// Decodes a stored object into its served form, including its `resourceVersion`.
    pub(crate) fn read(&self, stored: &Stored) -> Result<Value, Status> {
        let mut object = match self {
            Self::BuiltIn(wire) => wire.read(&stored.bytes)?,
            Self::Custom(wire) => wire.read(stored)?,
        };
        object.set_meta_str("resourceVersion", &stored.revision.to_string());
        Ok(object)
    }

    /// Decodes the type and the metadata of a stored object. The result may lack `managedFields`, and may have other
    /// fields.
    pub(crate) fn metadata(&self, stored: &Stored) -> Result<Value, Status> {
        let mut object = match (self, self.source(stored, Part::Whole)) {
            (Self::Custom(wire), _) if !stored.attributes.needs_decoding => wire.metadata(stored)?,
            (_, Some(Source { kind: Some(kind), .. })) => {
                proto::decode_metadata(&stored.bytes, kind).map_err(|error| unreadable(&error))?
            }
            _ => return self.read(stored),
        };
        object.set_meta_str("resourceVersion", &stored.revision.to_string());
        Ok(object)
    }

    /// Returns the stored bytes for direct conversion to a response, or `None` if the object must be decoded to be
    /// served. `part` selects the whole object or its metadata.
    fn source<'a>(&self, stored: &'a Stored, part: Part) -> Option<Source<'a>> {
        let kind = match self {
            Self::BuiltIn(wire) if matches!(wire.stored, StoredForm::Same | StoredForm::Version(_)) => {
                Some(wire.kind)
            }
            // These are stored as JSON, whose metadata the transcoder finds without a schema.
            Self::BuiltIn(wire)
                if matches!(wire.stored, StoredForm::Definition | StoredForm::Json)
                    && part != Part::Whole =>
            {
                None
            }
            Self::Custom(_) if part != Part::Whole => None,
            Self::BuiltIn(_) | Self::Custom(_) => return None,
        };
        (!stored.attributes.needs_decoding).then(|| Source {
            kind,
            bytes: &stored.bytes,
            revision: stored.revision,
        })
    }

    /// Encodes a stored object as a response body, without decoding it where that is possible.
    pub(crate) fn object(&self, stored: &Stored, media: Media) -> Result<Vec<u8>, Status> {
        if let (Self::Custom(wire), Media::Json) = (self, media)
            && let Some(prepared) = wire.prepared(stored)
        {
            let mut out = Vec::with_capacity(prepared.json().len() + REVISION_BYTES);
            prepared.append(stored.revision, &mut out);
            out.push(b'\n');
            return Ok(out);
        }
        let Some(source) = self.source(stored, Part::Whole) else {
            return self.value(&self.read(stored)?, media);
        };
        document(&source, Part::Whole, media)
    }

    /// Encodes a stored object for a watch event. Unlike a response body, its JSON has no final newline.
    pub(crate) fn event_object(&self, stored: &Stored, media: Media) -> Result<Vec<u8>, Status> {
        let mut bytes = self.object(stored, media)?;
        if media == Media::Json && bytes.last() == Some(&b'\n') {
            bytes.pop();
        }
        Ok(bytes)
    }

    /// Encodes a decoded object as a response body.
    pub(crate) fn value(&self, object: &Value, media: Media) -> Result<Vec<u8>, Status> {
        match self {
            Self::BuiltIn(wire) => Ok(encode(Some(wire.kind), object, media)),
            Self::Custom(_) if media == Media::Protobuf => {
                Err(Status::internal("no protobuf for a custom resource"))
            }
            Self::Custom(_) => Ok(encode(None, object, media)),
        }
    }

    /// Encodes a stored object as a PartialObjectMetadata.
    pub(crate) fn partial(
        &self,
        stored: &Stored,
        version: MetaVersion,
        media: Media,
    ) -> Result<Vec<u8>, Status> {
        let part = Part::Metadata(version.api_version());
        match self.source(stored, part) {
            Some(source) => document(&source, part, media),
            None => partial_value(self.read(stored)?, version, media),
        }
    }

    /// Rejects a field selector that uses a field by which this resource cannot be selected, and resolves aliases.
    pub(crate) fn check_fields(&self, fields: FieldSelector) -> Result<FieldSelector, FieldSelectorError> {
        match self {
            Self::BuiltIn(wire) => fields.for_kind(wire.kind.group, wire.kind.kind, None),
            Self::Custom(wire) => fields.for_kind(&wire.group, &wire.kind, Some(&wire.fields())),
        }
    }

    /// Whether watches of this version may share the encodings that are cached on a watch event. Where several versions
    /// receive the same events, only the storage version may.
    pub(crate) fn shares_events(&self) -> bool {
        match self {
            Self::BuiltIn(wire) => wire.stored != StoredForm::Autoscaler,
            Self::Custom(wire) => wire.converter.is_some() || wire.is_stored,
        }
    }
}

impl BuiltInWire {
    fn default(&self, object: &mut Value) {
        if let Some(strategy) = &self.strategy {
            strategy.default(object);
        }
    }

    fn read(&self, bytes: &[u8]) -> Result<Value, Status> {
        storage::decode(self.kind, self.stored, bytes).map_err(|error| unreadable(&error))
    }

    fn decode(&self, body: &[u8], media: Media) -> Result<Decoded, Status> {
        let kind = self.kind;
        let (mut object, strict) = match media {
            Media::Json => {
                let unrecognized = |error: DecodeError| self.unrecognized(&error.0, body);
                let document = json::Document::parse(body).map_err(unrecognized)?;
                self.check_type(document.type_meta().map_err(unrecognized)?)?;
                let decoded = document.decode(kind.message).map_err(|error| self.undecodable(&error.0))?;
                (decoded.object, decoded.strict_errors)
            }
            Media::Yaml => {
                let tree = yaml::decode_untyped(body).map_err(|error| self.unrecognized(&error.0, body))?;
                if !matches!(tree.object, Value::Object(_) | Value::Null) {
                    let why = not_an_object(&tree.object);
                    return Err(self.unrecognized(&why, body));
                }
                let named = (tree.object.api_version().to_owned(), tree.object.kind().to_owned());
                self.check_type(named)?;
                let decoded = yaml::decode(kind.message, body).map_err(|error| self.undecodable(&error.0))?;
                (decoded.object, decoded.strict_errors)
            }
            Media::Protobuf => {
                let envelope = proto::open(body).map_err(|error| self.unrecognized(&error.0, body))?;
                self.check_type((envelope.api_version.clone(), envelope.kind.clone()))?;
                let object =
                    proto::decode(kind.message, envelope.raw).map_err(|error| self.undecodable(&error.0))?;
                (object, Vec::new())
            }
        };
        object.set_type(&kind.api_version(), kind.kind);
        self.default(&mut object);
        Ok(Decoded { object, strict })
    }

    /// Rejects a body that names another `apiVersion` or `kind`. A body may omit either.
    fn check_type(&self, (api_version, named): (String, String)) -> Result<(), Status> {
        let own = self.kind.api_version();
        let api_version = if api_version.is_empty() { own.clone() } else { api_version };
        let named = if named.is_empty() { self.kind.kind.to_owned() } else { named };
        self.type_mismatch(&api_version, &named).map_or(Ok(()), |mismatch| {
            let (_, version) = meta::split_api_version(&api_version);
            Err(Status::bad_request(match mismatch {
                TypeMismatch::Version => format!(
                    "the API version in the data ({api_version}) does not match the expected API version ({own})"
                ),
                TypeMismatch::Kind(why) => format!(
                    "{named} in version {} cannot be handled as a {}: {why}",
                    go_quote(version),
                    self.kind.kind
                ),
            }))
        })
    }

    /// Returns the `apiVersion` and `kind` of an object. Each defaults to that of this codec.
    fn named(&self, tree: &Value) -> (String, String) {
        let or = |text: &str, own: &str| if text.is_empty() { own } else { text }.to_owned();
        (or(tree.api_version(), &self.kind.api_version()), or(tree.kind(), self.kind.kind))
    }

    /// Returns how a type differs from this codec's, with upstream's message, or `None` if it matches.
    fn type_mismatch(&self, api_version: &str, named: &str) -> Option<TypeMismatch> {
        let kind = self.kind;
        // Older drain tools still send the beta version, which has the same fields.
        let is_beta_eviction = (api_version, named) == ("policy/v1beta1", "Eviction");
        if named == kind.kind && (api_version == kind.api_version() || is_beta_eviction) {
            return None;
        }
        let (group, version) = meta::split_api_version(api_version);
        Some(if schema::lookup(group, version, named).is_none() {
            TypeMismatch::Kind(UndecodablePatch::Invalid(not_registered(api_version, named)))
        } else if named == kind.kind {
            TypeMismatch::Version
        } else {
            TypeMismatch::Kind(UndecodablePatch::OtherKind(format!(
                "converting ({version}.{named}) to ({}): unknown conversion",
                internal_name(kind)
            )))
        })
    }

    fn undecodable(&self, why: &str) -> Status {
        let kind = self.kind;
        Status::bad_request(format!(
            "{} in version {} cannot be handled as a {}: {why}",
            kind.kind,
            go_quote(kind.version),
            kind.kind
        ))
    }

    fn unrecognized(&self, why: &str, body: &[u8]) -> Status {
        Status::bad_request(format!(
            "the object provided is unrecognized (must be of type {}): {why} ({})",
            self.kind.kind,
            if holds_secrets(self.kind.kind) { summary(body).to_owned() } else { body_prefix(body) }
        ))
    }
}

fn unreadable(error: &DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// Converts the stored bytes of one object directly into a response body, without building the object.
fn document(source: &Source<'_>, part: Part, media: Media) -> Result<Vec<u8>, Status> {
    let mut out = Vec::with_capacity(source.bytes.len() * 2 + 64);
    match media {
        Media::Json => {
            source.to_json(part, true, &mut out).map_err(|error| unreadable(&error))?;
            out.push(b'\n');
        }
        Media::Protobuf => source.to_envelope(part, &mut out).map_err(|error| unreadable(&error))?,
        Media::Yaml => {
            let mut json = Vec::with_capacity(source.bytes.len() * 2);
            source.to_json(part, true, &mut json).map_err(|error| unreadable(&error))?;
            yaml::from_json(&json, &mut out).map_err(|error| unreadable(&error))?;
        }
    }
    Ok(out)
}

/// How the type that an object names differs from the expected one.
enum TypeMismatch {
    /// The right kind in another version.
    Version,
    /// Another kind or an unknown one, with the error message.
    Kind(UndecodablePatch),
}

fn not_registered(api_version: &str, kind: &str) -> String {
    format!(
        "no kind {} is registered for version {} in scheme \"pkg/runtime/scheme.go:111\"",
        go_quote(kind),
        go_quote(api_version)
    )
}

/// Returns the 400 for a body that has the right kind but cannot be decoded.
pub(crate) fn undecodable(info: &ResourceInfo, why: &str) -> Status {
    Status::bad_request(format!(
        "{} in version {} cannot be handled as a {}: {why}",
        info.kind,
        go_quote(&info.version),
        info.kind
    ))
}

/// Returns upstream's name for the internal type of a kind, such as `core.Secret`.
fn internal_name(kind: &Kind) -> String {
    let group = match kind.group {
        "" => "core",
        group => group.split('.').next().unwrap_or(group),
    };
    format!("{group}.{}", kind.kind)
}

/// Returns Go's error message for a body that is not an object.
fn not_an_object(tree: &Value) -> String {
    format!(
        "couldn't get version/kind; json parse error: json: cannot unmarshal {} into Go value of type struct \
         {{ APIVersion string \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \
         \"json:\\\"kind,omitempty\\\"\" }}",
        tree.json_kind()
    )
}

/// Whether a body of this kind can hold secrets, so that no error may quote it.
fn holds_secrets(kind: &str) -> bool {
    matches!(kind, "Secret" | "TokenRequest" | "TokenReview")
}

/// Returns the first bytes of a body for an error message: as text if it looks like JSON, and otherwise in hex.
fn body_prefix(body: &[u8]) -> String {
    const SHOWN: usize = 30;
    let shown = &body[..body.len().min(SHOWN)];
    let text = match body.first() {
        None => return "<empty>".to_owned(),
        Some(b'{') => String::from_utf8_lossy(shown).into_owned(),
        Some(_) => HEXLOWER.encode(shown),
    };
    if body.len() > SHOWN { format!("{text} ...") } else { text }
}

/// Describes a body that may hold secrets, for an error message. Upstream quotes its first bytes, but this reveals
/// only whether it is empty or a lone `{`.
fn summary(body: &[u8]) -> &'static str {
    match body {
        [] => "<empty>",
        [b'{'] => "{",
        _ => "<content redacted>",
    }
}

/// Builds the PartialObjectMetadata of an object.
pub(crate) fn partial_tree(mut object: Value, version: MetaVersion) -> Value {
    let mut partial = Value::object();
    partial.set_type(version.api_version(), "PartialObjectMetadata");
    partial.set(&["metadata"], object.remove(&["metadata"]).unwrap_or_else(Value::object));
    partial
}

/// Encodes a decoded object as a PartialObjectMetadata.
pub(crate) fn partial_value(object: Value, version: MetaVersion, media: Media) -> Result<Vec<u8>, Status> {
    let partial = partial_tree(object, version);
    let kind = schema::lookup("meta.k8s.io", "v1", "PartialObjectMetadata");
    Ok(encode_as(kind, version.api_version(), &partial, media))
}

/// Encodes an object of a `meta.k8s.io` kind, such as a Table, as JSON or YAML.
pub(crate) fn encode_meta(kind: &str, version: MetaVersion, object: &Value, media: Media) -> Vec<u8> {
    encode_as(schema::lookup("meta.k8s.io", "v1", kind), version.api_version(), object, media)
}

/// Re-encodes a discovery document, which is built as JSON, in another media type.
pub(crate) fn encode_discovery(document: &[u8], media: Media) -> Result<Vec<u8>, Status> {
    let tree = json::decode_untyped(document).map_err(|error| Status::internal(error.0))?.object;
    let kind = schema::lookup("", "v1", tree.kind());
    let (Media::Protobuf, Some(kind)) = (media, kind) else { return Ok(encode(None, &tree, media)) };
    let typed = json::retype(kind.message, &tree).map_err(|error| Status::internal(error.0))?;
    Ok(encode_as(Some(kind), tree.api_version(), &typed.object, media))
}

/// Encodes a Status as a response body.
pub(crate) fn encode_status(status: &Value, media: Media) -> Vec<u8> {
    let mut bytes = encode(schema::lookup("", "v1", "Status"), status, media);
    if media == Media::Json && bytes.last() != Some(&b'\n') {
        bytes.push(b'\n');
    }
    bytes
}

/// Decodes the DeleteOptions in the body of a DELETE request.
pub(crate) fn decode_delete_options(body: &[u8], media: Media) -> Result<Value, Status> {
    let kind = schema::lookup("", "v1", "DeleteOptions")
        .ok_or_else(|| Status::internal("no schema for DeleteOptions"))?;
    let (api_version, named) = match media {
        Media::Json => json::peek_type(body),
        Media::Yaml => yaml::decode_untyped(body)
            .map(|tree| (tree.object.api_version().to_owned(), tree.object.kind().to_owned())),
        Media::Protobuf => proto::open(body).map(|envelope| (envelope.api_version, envelope.kind)),
    }
    .map_err(|error| Status::bad_request(error.0))?;

    // Only the kind is checked, because every API group has DeleteOptions.
    if !matches!(named.as_str(), "" | "DeleteOptions") {
        let api_version = if api_version.is_empty() { "v1".to_owned() } else { api_version };
        let (group, version) = meta::split_api_version(&api_version);
        let of_meta = |kind: &Kind| kind.message.name.starts_with("k8s.io/apimachinery/pkg/apis/meta/");
        if schema::lookup(group, version, &named).is_some_and(of_meta) {
            return Err(Status::bad_request(format!(
                "converting ({version}.{named}) to (v1.DeleteOptions): unknown conversion"
            )));
        }
        return Err(Status::bad_request(not_registered(&api_version, &named)));
    }

    match media {
        Media::Json => json::decode(kind.message, body).map(|decoded| decoded.object),
        Media::Yaml => yaml::decode(kind.message, body).map(|decoded| decoded.object),
        Media::Protobuf => proto::open(body).and_then(|envelope| proto::decode(kind.message, envelope.raw)),
    }
    .map_err(|error| Status::bad_request(error.0))
}

/// Decodes the first document of a YAML or JSON body, without a schema.
pub(crate) fn decode_yaml(body: &[u8]) -> Result<json::Decoded, String> {
    yaml::decode_untyped(body).map_err(|error| error.0)
}

/// Decodes a JSON body without a schema.
pub(crate) fn decode_untyped(body: &[u8]) -> Result<json::Decoded, String> {
    json::decode_untyped(body).map_err(|error| error.0)
}

fn encode(kind: Option<&'static Kind>, object: &Value, media: Media) -> Vec<u8> {
    encode_as(kind, object.api_version(), object, media)
}

/// Encodes an object by the schema of `kind`, or as an untyped tree if there is none. `api_version` goes into the
/// protobuf envelope, and may differ from the schema's.
fn encode_as(kind: Option<&'static Kind>, api_version: &str, object: &Value, media: Media) -> Vec<u8> {
    let mut out = Vec::with_capacity(512);
    match (media, kind) {
        (Media::Json, Some(kind)) => json::encode_line(kind.message, object, &mut out),
        (Media::Json, None) => {
            json::encode_untyped(object, &mut out);
            out.push(b'\n');
        }
        (Media::Yaml, Some(kind)) => yaml::encode(kind.message, object, &mut out),
        (Media::Yaml, None) => yaml::encode_untyped(object, &mut out),
        (Media::Protobuf, Some(kind)) => {
            proto::wrap(&mut out, api_version, object.kind(), |out| proto::encode(kind.message, object, out));
        }
        (Media::Protobuf, None) => json::encode_untyped(object, &mut out),
    }
    out
}
