//! The store of a custom resource, which lasts as long as the spec of its CRD stays the same.
//!
//! Its watch cache holds what was derived from the spec: selectable fields, pruned and defaulted objects, and encoded
//! events. As in kube-apiserver, a new spec therefore gets a new store, and the watches of the old one end.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use coffer_admission::webhook::Services;
use coffer_auth::ports::Objects;
use coffer_crd::definition;
use coffer_store::Storage;
use coffer_store::key::Origin;
use coffer_store::registry::{Registry, ResourceConfig};
use coffer_types::Value;
use coffer_types::codec::json;
use coffer_types::meta::{Meta as _, api_version};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::conversion::Converter;
use crate::conversion::registry::Converted;
use crate::state::Server;
use crate::wire::schemas::Schemas;
use crate::wire::{CustomCodec, CustomWire, StorageCodec};

/// The open store of one CRD's objects, with the codec of each version. Dropping it ends its watches.
pub(super) struct CustomStore {
    pub(super) group: String,
    pub(super) plural: String,
    pub(super) storage_version: String,
    /// The codec and the registry of each version, by the version's name.
    pub(super) versions: BTreeMap<String, (Arc<CustomWire>, Arc<dyn Registry>)>,
    /// Ends the watches of this store. It is cancelled when the store is dropped or the server stops.
    pub(super) retired: CancellationToken,
    _retire: DropGuard,
    pub(super) fingerprint: Vec<u8>,
}

impl CustomStore {
    /// Opens a new store for a CRD's objects, as each new spec requires. An earlier store of the resource still serves
    /// the requests that hold it.
    pub(super) fn open(
        definition: &Value,
        server: &Server,
        storage: &Storage,
        objects: &Arc<dyn Objects>,
    ) -> Result<Self, String> {
        let group = definition.str_at(&["spec", "group"]);
        let plural = definition.str_at(&["spec", "names", "plural"]);
        let namespaced = definition.str_at(&["spec", "scope"]) == "Namespaced";
        // `wires` has one codec for each version. That of the storage version, `stored`, encodes what is written.
        let wires = wires(definition, namespaced, server, objects);
        let is_stored = |version: &Value| version.get("storage").and_then(Value::as_bool) == Some(true);
        let stored = definition::versions(definition).iter().position(is_stored);
        let stored = &wires[stored.ok_or("no version is stored")?];

        // Open the store in place of the resource's earlier one.
        let codec = CustomCodec { stored: Arc::clone(stored) };
        let config = ResourceConfig {
            group: group.to_owned(),
            resource: plural.to_owned(),
            origin: Origin::Extension,
            namespaced,
            codec: Arc::new(StorageCodec::Custom(codec)),
            ttl_seconds: 0,
        };
        storage.detach(group, plural);
        let store: Arc<dyn Registry> = storage.open(config).map_err(|error| error.to_string())?;

        // All versions share the store. With a conversion webhook, each reaches it through a converting wrapper.
        let mut versions = BTreeMap::new();
        for wire in &wires {
            let registry: Arc<dyn Registry> = match &wire.converter {
                None => Arc::clone(&store),
                Some(converter) => Arc::new(Converted::new(
                    Arc::clone(&store),
                    Arc::clone(converter),
                    Arc::clone(wire),
                    stored.api_version().to_owned(),
                    format!("/{group}/{plural}/"),
                )),
            };
            versions.insert(wire.version.clone(), (Arc::clone(wire), registry));
        }

        // Dropping the result cancels `retired`, which ends the watches. `fingerprint` later reveals a changed spec.
        let retired = server.stop.child_token();
        Ok(Self {
            group: group.to_owned(),
            plural: plural.to_owned(),
            storage_version: stored.version.clone(),
            versions,
            _retire: retired.clone().drop_guard(),
            retired,
            fingerprint: fingerprint(definition),
        })
    }

    /// Whether the store was opened for this CRD with its current spec.
    pub(super) fn is_for(&self, definition: &Value) -> bool {
        self.fingerprint == fingerprint(definition)
    }
}

/// The codecs of a CRD's versions, in their order.
fn wires(
    definition: &Value,
    namespaced: bool,
    server: &Server,
    objects: &Arc<dyn Objects>,
) -> Vec<Arc<CustomWire>> {
    let group = definition.str_at(&["spec", "group"]);
    let kind = definition.str_at(&["spec", "names", "kind"]);
    let versions = definition::versions(definition);

    let schemas = versions.iter().map(|version| {
        (api_version(group, version.str_at(&["name"])), version.at(&["schema", "openAPIV3Schema"]))
    });
    let schemas = Arc::new(Schemas::new(schemas));
    let services = Arc::new(Services(Arc::clone(objects)));
    let clock = Arc::clone(&server.clock);
    let random = Arc::clone(&server.random);
    let converter = Converter::of(definition, Arc::clone(&schemas), services, clock, random).map(Arc::new);

    let wires = versions.iter().enumerate().map(|(index, version)| {
        CustomWire::new([group, kind], namespaced, (index, version), Arc::clone(&schemas), converter.clone())
    });
    wires.map(Arc::new).collect()
}

/// A digest of a CRD's UID and spec. The spec is too large to keep.
fn fingerprint(definition: &Value) -> Vec<u8> {
    let mut bytes = definition.uid().as_bytes().to_vec();
    json::encode_untyped(definition.get("spec").unwrap_or(&Value::Null), &mut bytes);
    digest(&SHA256, &bytes).as_ref().to_vec()
}
