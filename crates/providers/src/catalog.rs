//! Every store and generator: whether this build has it, and how it was verified.
//!
//! `coffer providers` and the "Tested against" text of the pages in `docs/providers` come from here. Each store
//! and generator declares its own facts, so a build knows only the name of one that it lacks.

use serde::Serialize;

use crate::contract::{Operation, Tested, Witness};
use crate::registry::{GENERATORS, STORES};

/// The description of a store or generator, as `coffer providers` lists it.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The key in `spec.provider`, or the kind of the generator.
    pub name: &'static str,
    /// Whether this build has it.
    pub status: Status,
    /// What a store reports in `status.capabilities`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capabilities: Option<&'static str>,
    /// The operations that it supports.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub operations: &'static [Operation],
    /// The most realistic kind of server that it was tested against.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub witness: Option<Witness>,
    /// The details of its tests, in Markdown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tested_against: String,
}

/// Whether a build has a store or generator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Status {
    /// This build includes the store or generator.
    Available,
    /// This build lacks the store or generator, because its Cargo feature is off.
    NotBuilt,
}

/// All stores, sorted by key.
pub fn stores() -> Vec<Entry> {
    let entries = STORES.iter().map(|it| Entry {
        capabilities: it.built.as_ref().map(|store| store.provider.capabilities().as_str()),
        ..entry(it.name, it.built.as_ref().map(|store| (store.operations, store.tested)))
    });
    entries.collect()
}

/// All generators, sorted by kind.
pub fn generators() -> Vec<Entry> {
    const GENERATE: &[Operation] = &[Operation::Generate];
    GENERATORS
        .iter()
        .map(|it| entry(it.name, it.built.as_ref().map(|kind| (GENERATE, kind.tested))))
        .collect()
}

/// Returns the error message for the store `name`, whose provider `key` is not registered. It starts with ESO's
/// message.
pub fn unregistered(key: &str, name: &str) -> String {
    let hint = feature(key).filter(|_| crate::registry::store(key).is_none());
    let hint = hint.map(|it| {
        format!("; this build of Coffer lacks it, so use one with the feature {it} or all-providers")
    });
    format!(
        "failed to find registered store backend for type: {key}, name: {name}{}",
        hint.unwrap_or_default()
    )
}

/// The Cargo feature that builds the store `key`, if Coffer implements it.
pub fn feature(key: &str) -> Option<String> {
    STORES.iter().find(|it| it.name == key).map(|it| it.feature.to_owned())
}

fn entry(name: &'static str, built: Option<(&'static [Operation], Tested)>) -> Entry {
    let (operations, tested) = built.unzip();
    let tested_against = tested.map(|Tested { witness, details }| match witness {
        Witness::Emulator | Witness::Mock => format!("{details} Never run against the real service."),
        Witness::RealServer | Witness::Local => details.to_owned(),
    });
    Entry {
        name,
        status: if built.is_some() { Status::Available } else { Status::NotBuilt },
        capabilities: None,
        operations: operations.unwrap_or_default(),
        witness: tested.map(|it| it.witness),
        tested_against: tested_against.unwrap_or_default(),
    }
}
