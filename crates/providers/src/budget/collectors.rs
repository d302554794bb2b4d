//! Counts what a provider collects from many responses, as it accumulates.

use coffer_template::{Limit, limits};
use coffer_types::SecretBytes;

use super::{Budget, entry_size};
use crate::contract::{Result, SecretMap, config};

/// The results of a search, which fails as soon as they exceed what a reconcile may hold.
#[derive(Default)]
pub(crate) struct Found {
    map: SecretMap,
    size: usize,
}

impl Found {
    pub(crate) fn insert(&mut self, key: String, value: SecretBytes) -> Result<()> {
        let budget = Budget::current();
        self.size += entry_size(&key, &value);
        if limits::DATA < self.size {
            return Err(budget.exceed(Limit::Data).into());
        }
        budget.hold(self.size)?;
        self.map.insert(key, value);
        Ok(())
    }

    /// Adds a match whose name another may have too. Picking one of two values would be a guess, so that is an error,
    /// which ends with `remedy`.
    pub(crate) fn insert_unique(&mut self, key: String, value: SecretBytes, remedy: &str) -> Result<()> {
        match self.map.get(&key) {
            None => self.insert(key, value),
            Some(other) if *other == value => Ok(()),
            Some(_) => Err(config(format!("find matches different values with the name {key:?}; {remedy}"))),
        }
    }

    pub(crate) fn contains_key(&self, key: &str) -> bool {
        self.map.contains_key(key)
    }

    pub(crate) fn into_map(self) -> SecretMap {
        self.map
    }
}

/// Counts what a provider keeps from the pages of one list against the reconcile's memory limit, so that a huge list
/// fails early.
#[derive(Default)]
pub(crate) struct Listing {
    size: usize,
}

impl Listing {
    pub(crate) fn count(&mut self, bytes: usize) -> Result<()> {
        let budget = Budget::current();
        self.size += bytes;
        if limits::MEMORY < self.size {
            return Err(budget.exceed(Limit::Memory).into());
        }
        Ok(budget.hold(self.size)?)
    }

    /// Counts a listed name against the reconcile's memory limit, and returns it.
    pub(crate) fn name(&mut self, name: impl Into<String>) -> Result<String> {
        let name = name.into();
        self.count(size_of::<String>() + name.len())?;
        Ok(name)
    }
}
