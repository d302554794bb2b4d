//! Keeps a server from writing Secrets with a key that differs from the cluster's key of the same name.
//!
//! One such write would break every list of Secrets on the other servers. A write key is in conflict while
//! stored Secrets carry its name and it decrypts none of them. Once it has decrypted one it is confirmed, so a
//! damaged value among good ones blocks nothing. KMS providers are exempt: their failures may be outages.
//!
//! A server also rejects a file with such a key on reload.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coffer_crypto::transformer::{Plain, TransformError, Transformer};
use coffer_store::key::clean_prefix;
use coffer_store::kv::Kv;

use crate::at_rest::AtRestError;
use crate::inspect::{identify, stored_under};
use crate::pages::Pages;

/// How many Secrets must fail to decrypt under the write key that they name before [`KeyGuard::check`] stops reading.
const MAX_FAILURES: usize = 100;

/// Encrypts and decrypts Secrets, but rejects writes if the stored Secrets that name the write key were encrypted with
/// other bytes. It also observes reads, so it notices what other servers write later.
pub struct KeyGuard {
    inner: Arc<dyn Transformer>,
    /// The prefix of values under the write key.
    prefix: String,
    /// Whether the write key has decrypted a stored Secret, or is exempt.
    confirmed: AtomicBool,
    /// Whether the write key has failed to decrypt a Secret that carries its name, or has not been checked yet.
    suspect: AtomicBool,
}

impl KeyGuard {
    /// Creates a guard that allows writes until a read or [`Self::check`] shows that the write key does not decrypt the
    /// Secrets stored under its name.
    pub fn new(inner: Arc<dyn Transformer>) -> Self {
        let prefix = inner.writes_under();
        let exempt = prefix.is_empty() || prefix.starts_with("k8s:enc:kms:");
        Self { inner, prefix, confirmed: exempt.into(), suspect: false.into() }
    }

    /// Creates a guard that rejects writes until [`Self::check`] has compared the write key with the stored Secrets.
    pub fn unchecked(inner: Arc<dyn Transformer>) -> Self {
        Self { suspect: true.into(), ..Self::new(inner) }
    }

    /// Returns the reason why writes are rejected, if they are.
    pub fn conflict(&self) -> Option<String> {
        (!self.confirmed.load(Ordering::Acquire) && self.suspect.load(Ordering::Acquire)).then(|| {
            format!(
                "the write key has not decrypted any Secret stored under its name ({}); use the key that they \
                 were written with, or give this key a new name",
                self.prefix.trim_end_matches(':')
            )
        })
    }

    /// Tests whether the write key decrypts the Secrets that are stored under its name. If it does not, returns the
    /// reason why writes are rejected.
    ///
    /// # Errors
    /// The prefix is invalid, or a request to the store failed.
    pub async fn check(&self, kv: &dyn Kv, etcd_prefix: &str) -> Result<Option<String>, AtRestError> {
        let mut pages = Pages::new(&format!("{}secrets/", clean_prefix(etcd_prefix)?), false);
        let mut failures = 0;
        while !self.confirmed.load(Ordering::Acquire)
            && failures < MAX_FAILURES
            && let Some((items, _)) = pages.next(kv).await?
        {
            for item in items.iter().filter(|item| self.is_evidence(&item.value)) {
                failures += usize::from(!self.observe(&self.inner.from_storage(&item.value, &item.key)));
            }
        }
        self.suspect.store(0 < failures, Ordering::Release);
        Ok(self.conflict())
    }

    /// Whether decrypting this value would test the write key: it names exactly that key, which has not decrypted a
    /// Secret yet.
    fn is_evidence(&self, stored: &[u8]) -> bool {
        // Another key's name may start with this one's and continue after a colon.
        let has_exact_name = || {
            stored_under(stored, None)
                .is_some_and(|under| under.provider.prefix().len() + under.key_name.len() < self.prefix.len())
        };
        !self.confirmed.load(Ordering::Acquire)
            && stored.starts_with(self.prefix.as_bytes())
            && has_exact_name()
    }

    /// Records and returns whether a value decrypted. With a wrong key, 1 in 256 aescbc values yields garbage.
    fn observe(&self, result: &Result<Plain, TransformError>) -> bool {
        let decrypted = result.as_ref().is_ok_and(|plain| identify(plain.bytes.expose()).is_some());
        let flag = if decrypted { &self.confirmed } else { &self.suspect };
        flag.store(true, Ordering::Release);
        decrypted
    }
}

impl Transformer for KeyGuard {
    fn from_storage(&self, stored: &[u8], context: &[u8]) -> Result<Plain, TransformError> {
        let result = self.inner.from_storage(stored, context);
        if self.is_evidence(stored) {
            self.observe(&result);
        }
        result
    }

    fn to_storage(&self, plain: &[u8], context: &[u8]) -> Result<Vec<u8>, TransformError> {
        match self.conflict() {
            Some(conflict) => Err(TransformError::new(conflict)),
            None => self.inner.to_storage(plain, context),
        }
    }

    fn writes_under(&self) -> String {
        self.inner.writes_under()
    }
}
