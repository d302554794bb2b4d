//! Counts what a provider collects from many responses, as it accumulates.

use coffer_template::{Limit, limits};
use coffer_types::SecretBytes;

use super::{Budget, entry_size};
use crate::contract::{Result, SecretMap};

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

    pub(crate) fn contains_key(&self, key: &str) -> bool {
        self.map.contains_key(key)
    }

    pub(crate) fn into_map(self) -> SecretMap {
        self.map
    }
}

/// The size of what is kept from the pages of one list.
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

    /// Counts a name that is kept, and returns it.
    pub(crate) fn name(&mut self, name: impl Into<String>) -> Result<String> {
        let name = name.into();
        self.count(size_of::<String>() + name.len())?;
        Ok(name)
    }
}
