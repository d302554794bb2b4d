//! The responses that `spec.cache` keeps.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use parking_lot::Mutex;

use super::spec::CacheSpec;
use crate::contract::{Result, config};
use crate::duration;

const DEFAULT_LIFETIME: Duration = Duration::from_secs(300);

pub(super) struct Cache {
    clock: Arc<dyn Clock>,
    lifetime: Duration,
    capacity: usize,
    /// The cached responses, with the least recently used first.
    entries: Mutex<VecDeque<Entry>>,
}

struct Entry {
    request: String,
    response: SecretBytes,
    stored: Duration,
}

impl Cache {
    /// Creates the cache. Without a spec, it keeps nothing.
    pub(super) fn new(spec: Option<&CacheSpec>, clock: Arc<dyn Clock>) -> Result<Self> {
        let ttl = spec.map(|spec| duration::parse_signed(&spec.ttl)).transpose();
        let lifetime = match ttl.map_err(|error| config(format!("invalid cache.ttl: {error}")))? {
            Some((false, lifetime)) if !lifetime.is_zero() => lifetime,
            _ => DEFAULT_LIFETIME,
        };
        Ok(Self {
            clock,
            lifetime,
            capacity: spec.map_or(0, |spec| spec.max_size),
            entries: Mutex::default(),
        })
    }

    pub(super) fn get(&self, request: &str) -> Option<SecretBytes> {
        let mut entries = self.entries.lock();
        let now = self.clock.monotonic();
        entries.retain(|entry| now.saturating_sub(entry.stored) < self.lifetime);
        let position = entries.iter().position(|entry| entry.request == request)?;
        let entry = entries.remove(position)?;
        let response = entry.response.clone();
        entries.push_back(entry);
        Some(response)
    }

    pub(super) fn insert(&self, request: String, response: SecretBytes) {
        let mut entries = self.entries.lock();
        entries.retain(|entry| entry.request != request);
        entries.push_back(Entry { request, response, stored: self.clock.monotonic() });
        if entries.len() > self.capacity {
            entries.pop_front();
        }
    }

    pub(super) fn clear(&self) {
        self.entries.lock().clear();
    }
}
