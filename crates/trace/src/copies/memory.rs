//! The copies that a wait has seen. Their consumers keep a value after the copy has lost it or is gone. Pure.

use std::collections::BTreeMap;

use coffer_model::ObjectRef;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{ObjectKey, SECRETS};
use parking_lot::Mutex;

use super::CopyKind;
use super::follow::Followed;
use super::ledger::Ledger;
use super::past::Past;
use super::readers::Pushes;

/// Each object, with its values at the last time that it was a declared copy.
pub(super) type Earlier = BTreeMap<ObjectRef, Option<SecretMap>>;

#[derive(Default)]
pub(crate) struct Memory {
    /// By traced Secret.
    copies: Mutex<BTreeMap<ObjectKey, Earlier>>,
    pub(crate) ledger: Mutex<Ledger>,
    pub(crate) past: Past,
    pub(crate) pushes: Mutex<Pushes>,
}

impl Memory {
    pub(super) fn recall(&self, secret: &ObjectKey) -> Earlier {
        self.copies.lock().get(secret).cloned().unwrap_or_default()
    }

    /// Also keeps the Secrets that are current, because their pods or their own sources can be behind.
    pub(super) fn remember(&self, secret: &ObjectKey, copies: &[Followed]) {
        let mut all = self.copies.lock();
        let earlier = all.entry(secret.clone()).or_default();
        for Followed { copy, subject } in copies {
            if copy.object.kind == SECRETS.kind || copy.kind == CopyKind::OldValue {
                let values = earlier.entry(copy.object.clone()).or_default();
                if let Some(subject) = subject.as_ref().filter(|_| copy.kind.is_declared()) {
                    *values = subject.secret.as_ref().map(|it| it.data.clone());
                }
            }
        }
    }
}
