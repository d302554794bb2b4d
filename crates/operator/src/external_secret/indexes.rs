//! Indexes from Secrets and other objects to the ExternalSecrets that their changes concern. Pure.

use std::collections::{BTreeSet, HashSet};

use coffer_model::annotations::rotation;
use coffer_model::hash;
use coffer_resolver::render::source_resource;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ObjectKey, Resource};

use crate::credential::ledger::owner::is_annotated;

/// A relation between objects of one namespace, by which a watch event finds the objects that it concerns.
#[derive(Hash)]
pub(super) enum Link<'a> {
    /// From a Secret's name to the ExternalSecrets that write it.
    Secret(&'a str),
    /// From a kind and name to the ExternalSecrets that write that object instead of a Secret.
    GenericTarget(&'a str, &'a str),
    /// From a kind and name to the ExternalSecrets that read templates from it.
    TemplateSource(&'a str, &'a str),
    /// From a Secret's name to the ExternalSecret whose companion it is.
    Companion(&'a str),
    /// From an owner label to the Secrets that have it.
    OwnerLabel(&'a str),
}

#[derive(Default)]
pub(super) struct Indexes {
    /// Pairs of the digest of a namespace and a link, and the name that it leads to. A collision only yields an
    /// extra name.
    links: BTreeSet<(u64, Box<str>)>,
    /// The resources that are watched on demand.
    pub(super) watched: HashSet<Resource>,
}

impl Indexes {
    /// Adds the link to `key` if it is `present`, and otherwise removes it.
    pub(super) fn set(&mut self, link: &Link<'_>, key: &ObjectKey, present: bool) {
        let entry = (hash::digest(&(&key.namespace, link)), key.name.as_str().into());
        if present {
            self.links.insert(entry);
        } else {
            self.links.remove(&entry);
        }
    }

    pub(super) fn get(&self, namespace: &str, link: &Link<'_>) -> Vec<ObjectKey> {
        let digest = hash::digest(&(namespace, link));
        let found = self.links.range((digest, Box::default())..).take_while(|(other, _)| *other == digest);
        found.map(|(_, name)| ObjectKey::new(namespace, &**name)).collect()
    }

    /// Adds all links to `object` if it is `present`, and otherwise removes them.
    pub(super) fn change(&mut self, object: &ExternalSecret, present: bool) {
        let Ok(spec) = &object.spec else { return };
        let name = object.target().name;
        let generic =
            spec.target.manifest.as_ref().map(|manifest| Link::GenericTarget(&manifest.kind, &name));
        self.set(&generic.unwrap_or(Link::Secret(&name)), &object.key, present);
        if is_annotated(object) {
            self.set(&Link::Companion(&rotation::companion(&object.key.name)), &object.key, present);
        }
        for (kind, name) in spec.target.template.iter().flat_map(|template| template.sources()) {
            self.set(&Link::TemplateSource(source_resource(kind).kind, name), &object.key, present);
        }
    }
}
