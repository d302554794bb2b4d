//! Encodes objects for the store, decodes them, and extracts the fields that selectors use.

use coffer_store::registry::{Attributes, ObjectCodec};
use coffer_types::codec::stored::{self, Encoding};
use coffer_types::codec::{DecodeError, autoscaling, definitions, json, proto, transcode};
use coffer_types::meta::Meta as _;
use coffer_types::schema::{self, Kind};
use coffer_types::{SecretBytes, Value};

use super::{CustomCodec, StoredForm, encode, events};
use crate::negotiate::Media;
use crate::service_addresses::{NODE_PORTS_FIELD, node_ports_field};

/// How the objects of one resource are stored.
pub(crate) enum StorageCodec {
    /// A built-in kind: its served schema, how its stored form differs, and the storage media type.
    BuiltIn(&'static Kind, StoredForm, Media),
    /// A custom resource.
    Custom(CustomCodec),
}

impl StorageCodec {
    /// The codec of a built-in kind.
    pub(crate) fn built_in(group: &str, version: &str, kind: &str, media: Media) -> Option<Self> {
        let form = StoredForm::of(group, version, kind);
        schema::lookup(group, version, kind).map(|kind| Self::BuiltIn(kind, form, media))
    }
}

/// Decodes the stored bytes of a built-in object into its served version.
pub(super) fn decode(kind: &'static Kind, form: StoredForm, stored: &[u8]) -> Result<Value, DecodeError> {
    match form {
        StoredForm::Same | StoredForm::Version(_) | StoredForm::Json => stored::decode(kind, stored),
        StoredForm::Autoscaler => stored::decode(tables(kind.group, "v2", kind.kind)?, stored)
            .map(|object| autoscaling::to_v1(&object)),
        StoredForm::CoreEvent => stored::decode(core_event()?, stored).map(events::from_core),
        StoredForm::Definition => {
            // Upstream writes v1beta1; v1 is read as well.
            let (api_version, _) = json::peek_type(stored)?;
            let (_, version) = coffer_types::meta::split_api_version(&api_version);
            let tables = schema::lookup(kind.group, version, kind.kind).unwrap_or(kind);
            let mut object = json::decode(tables.message, stored)?.object;
            object.set_type(&tables.api_version(), tables.kind);
            Ok(if tables.version == kind.version { object } else { definitions::to_served(&object) })
        }
    }
}

fn tables(group: &str, version: &str, kind: &str) -> Result<&'static Kind, DecodeError> {
    schema::lookup(group, version, kind).ok_or_else(|| DecodeError(format!("no schema for {kind} {version}")))
}

fn core_event() -> Result<&'static Kind, DecodeError> {
    tables("", "v1", "Event")
}

/// Encodes a served built-in object in its stored form.
fn encode_built_in(
    kind: &'static Kind,
    form: StoredForm,
    media: Media,
    object: &Value,
) -> Result<Vec<u8>, DecodeError> {
    // The caller may not have set the object's `apiVersion` and `kind`.
    let named = |kind: &'static Kind, version: &str, mut object: Value, media| {
        object.set_type(&coffer_types::meta::api_version(kind.group, version), kind.kind);
        match media {
            Media::Yaml => stored::encode_yaml(kind, &object),
            Media::Json | Media::Protobuf => encode(Some(kind), &object, media),
        }
    };
    Ok(match form {
        StoredForm::Same if is_older_autoscaler(object) => {
            named(kind, kind.version, autoscaling::to_v2(object), media)
        }
        StoredForm::Same if media == Media::Protobuf => proto::encode_enveloped(kind, object),
        StoredForm::Same => named(kind, kind.version, object.clone(), media),
        StoredForm::Autoscaler => return Err(DecodeError("it is stored in its newer version".to_owned())),
        StoredForm::Json => encode(Some(kind), object, Media::Json),
        StoredForm::Version(version) => named(kind, version, object.clone(), media),
        StoredForm::CoreEvent => named(core_event()?, "v1", events::to_core(object.clone()), media),
        StoredForm::Definition => encode(
            Some(tables(kind.group, "v1beta1", kind.kind)?),
            &definitions::to_stored(object),
            Media::Json,
        ),
    })
}

/// Re-encodes stored bytes in the form from which labels and fields can be read without decoding: protobuf by the
/// schema `tables`, or JSON without one. Returns `None` if they are in that form already.
fn to_transcodable(tables: Option<&'static Kind>, stored: &[u8]) -> Result<Option<SecretBytes>, DecodeError> {
    Ok(Some(SecretBytes::new(match tables {
        Some(kind) if stored::is_message_of(kind, stored) => return Ok(None),
        None if Encoding::of(stored) == Encoding::Json => return Ok(None),
        Some(kind) => proto::encode_enveloped(kind, &stored::decode(kind, stored)?),
        None => encode(None, &decode_custom(stored)?, Media::Json),
    })))
}

/// Decodes a stored custom resource from JSON or CBOR. Protobuf is rejected, because it would be an object of another
/// resource.
pub(crate) fn decode_custom(stored: &[u8]) -> Result<Value, DecodeError> {
    match Encoding::of(stored) {
        Encoding::Cbor => stored::decode_untyped(stored),
        _ => Ok(json::decode_untyped(stored)?.object),
    }
}

/// Whether this is an `autoscaling/v1` HorizontalPodAutoscaler. Both versions share one store, whose codec is that of
/// `v2`.
fn is_older_autoscaler(object: &Value) -> bool {
    object.api_version() == "autoscaling/v1" && object.kind() == "HorizontalPodAutoscaler"
}

impl ObjectCodec for StorageCodec {
    fn decode(&self, stored: &[u8]) -> Result<Value, String> {
        match self {
            Self::BuiltIn(kind, form, _) => decode(kind, *form, stored).map_err(|error| error.0),
            Self::Custom(codec) => codec.decode(stored),
        }
    }

    fn encode(&self, object: &Value) -> Result<Vec<u8>, String> {
        match self {
            Self::BuiltIn(kind, form, media) => {
                encode_built_in(kind, *form, *media, object).map_err(|error| error.0)
            }
            Self::Custom(codec) => codec.encode(object),
        }
    }

    fn attributes(&self, stored: &[u8]) -> Result<Attributes, String> {
        let (tables, selectable_fields) = match self {
            Self::BuiltIn(kind, StoredForm::Same | StoredForm::Version(_), _) => {
                (Some(*kind), selectable(kind.kind))
            }
            Self::BuiltIn(_, StoredForm::CoreEvent, _) => (core_event().ok(), selectable("Event")),
            Self::BuiltIn(_, StoredForm::Definition | StoredForm::Json | StoredForm::Autoscaler, _)
            | Self::Custom(_) => (None, &[] as Selectable),
        };

        let paths: Vec<&[&str]> = selectable_fields.iter().map(|(_, path)| *path).collect();
        let reencoded = to_transcodable(tables, stored).map_err(|error| error.0)?;
        let stored = reencoded.as_ref().map_or(stored, SecretBytes::expose);
        let found = transcode::attributes(tables, stored, &paths).map_err(|error| error.0)?;

        let mut fields: Vec<(&'static str, String)> = selectable_fields
            .iter()
            .zip(found.fields)
            .map(|((name, path), text)| (*name, or_false(path, text)))
            .collect();
        source_of_event(&mut fields);
        if fields
            .iter()
            .any(|(name, text)| *name == "spec.type" && matches!(&**text, "NodePort" | "LoadBalancer"))
        {
            fields.push((NODE_PORTS_FIELD, node_ports_field(&self.decode(stored)?)));
        }
        Ok(Attributes { labels: found.labels, fields, needs_decoding: reencoded.is_some() })
    }
}

/// Defaults the selectable field `source` of an Event to its `reportingComponent`.
fn source_of_event(fields: &mut [(&'static str, String)]) {
    let named = |wanted: &str| fields.iter().position(|(name, _)| *name == wanted);
    let (Some(source), Some(reporter)) = (named("source"), named("reportingComponent")) else { return };
    if fields[source].1.is_empty() {
        fields[source].1 = fields[reporter].1.clone();
    }
}

/// Returns `false` for an omitted boolean field, so that a selector can match it.
fn or_false(path: &[&str], text: String) -> String {
    let is_flag = matches!(path.last(), Some(&"unschedulable" | &"hostNetwork"));
    if is_flag && text.is_empty() { "false".to_owned() } else { text }
}

type Selectable = &'static [(&'static str, &'static [&'static str])];

/// Returns the fields by which a kind can be selected in addition to name and namespace, each with its path in the
/// object.
fn selectable(kind: &str) -> Selectable {
    match kind {
        "Secret" => &[("type", &["type"])],
        "Namespace" => &[("status.phase", &["status", "phase"]), ("name", &["metadata", "name"])],
        "Node" => &[("spec.unschedulable", &["spec", "unschedulable"])],
        "Service" => &[("spec.clusterIP", &["spec", "clusterIP"]), ("spec.type", &["spec", "type"])],
        "Pod" => &[
            ("spec.nodeName", &["spec", "nodeName"]),
            ("spec.restartPolicy", &["spec", "restartPolicy"]),
            ("spec.schedulerName", &["spec", "schedulerName"]),
            ("spec.serviceAccountName", &["spec", "serviceAccountName"]),
            ("spec.hostNetwork", &["spec", "hostNetwork"]),
            ("status.phase", &["status", "phase"]),
            ("status.podIP", &["status", "podIP"]),
            ("status.podIPs", &["status", "podIP"]),
            ("status.nominatedNodeName", &["status", "nominatedNodeName"]),
        ],
        "Event" => &[
            ("involvedObject.kind", &["involvedObject", "kind"]),
            ("involvedObject.namespace", &["involvedObject", "namespace"]),
            ("involvedObject.name", &["involvedObject", "name"]),
            ("involvedObject.uid", &["involvedObject", "uid"]),
            ("involvedObject.apiVersion", &["involvedObject", "apiVersion"]),
            ("involvedObject.resourceVersion", &["involvedObject", "resourceVersion"]),
            ("involvedObject.fieldPath", &["involvedObject", "fieldPath"]),
            ("regarding.kind", &["involvedObject", "kind"]),
            ("regarding.namespace", &["involvedObject", "namespace"]),
            ("regarding.name", &["involvedObject", "name"]),
            ("regarding.uid", &["involvedObject", "uid"]),
            ("reason", &["reason"]),
            ("reportingComponent", &["reportingComponent"]),
            ("reportingController", &["reportingComponent"]),
            ("source", &["source", "component"]),
            ("type", &["type"]),
        ],
        "ReplicationController" => &[("status.replicas", &["status", "replicas"])],
        "Job" => &[("status.successful", &["status", "succeeded"])],
        "CertificateSigningRequest" => &[("spec.signerName", &["spec", "signerName"])],
        "ResourceSlice" => &[
            ("spec.nodeName", &["spec", "nodeName"]),
            ("spec.driver", &["spec", "driver"]),
            ("spec.pool.name", &["spec", "pool", "name"]),
        ],
        _ => &[],
    }
}
