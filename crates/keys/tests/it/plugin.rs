//! An in-process KMS plugin that implements both versions of the protocol.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use coffer_config::encryption::{Kms, KmsPlugins};
use coffer_crypto::Layer;
use coffer_crypto::kms::{
    Annotations, CallError, KmsEncrypted, KmsStatus, KmsV1, KmsV1Service, KmsV2, KmsV2Parts, KmsV2Service,
    Unobserved,
};
use coffer_sim::{SeededRandom, SimClock};
use coffer_types::SecretBytes;

thread_local! {
    /// The next seed. Each test has its own thread, so its seeds do not depend on other tests.
    static SEED: Cell<u64> = const { Cell::new(0) };
}

/// A plugin that "encrypts" by reversing the bytes.
#[derive(Clone, Default)]
pub(crate) struct Plugin(Arc<State>);

#[derive(Default)]
struct State {
    failing: AtomicBool,
    decrypted: AtomicUsize,
}

impl Plugin {
    /// Makes every later decryption fail.
    pub(crate) fn fail(&self) {
        self.0.failing.store(true, Ordering::SeqCst);
    }

    /// Returns how many decryptions were requested.
    pub(crate) fn decrypted(&self) -> usize {
        self.0.decrypted.load(Ordering::SeqCst)
    }

    fn reversed(bytes: &[u8]) -> Vec<u8> {
        bytes.iter().rev().copied().collect()
    }

    fn decrypt_bytes(&self, ciphertext: &[u8]) -> Result<SecretBytes, CallError> {
        self.0.decrypted.fetch_add(1, Ordering::SeqCst);
        match self.0.failing.load(Ordering::SeqCst) {
            true => Err(CallError::new("Unavailable", "as the test wants it")),
            false => Ok(SecretBytes::new(Self::reversed(ciphertext))),
        }
    }
}

impl KmsV1Service for Plugin {
    fn encrypt(&self, plaintext: &SecretBytes) -> Result<Vec<u8>, CallError> {
        Ok(Self::reversed(plaintext.expose()))
    }

    fn decrypt(&self, ciphertext: &[u8]) -> Result<SecretBytes, CallError> {
        self.decrypt_bytes(ciphertext)
    }
}

impl KmsV2Service for Plugin {
    fn status(&self) -> Result<KmsStatus, CallError> {
        Ok(KmsStatus { version: "v2".to_owned(), healthz: "ok".to_owned(), key_id: "1".to_owned() })
    }

    fn encrypt(&self, _: &str, plaintext: &SecretBytes) -> Result<KmsEncrypted, CallError> {
        let ciphertext = Self::reversed(plaintext.expose());
        Ok(KmsEncrypted { ciphertext, key_id: "1".to_owned(), annotations: Annotations::new() })
    }

    fn decrypt(&self, _: &str, encrypted: &KmsEncrypted) -> Result<SecretBytes, CallError> {
        self.decrypt_bytes(&encrypted.ciphertext)
    }
}

impl KmsPlugins for Plugin {
    fn connect(&mut self, kms: &Kms) -> Result<Arc<dyn Layer>, String> {
        let service = Arc::new(self.clone());
        let clock = Arc::new(SimClock::default());
        // Another seed each time, as another server would have.
        let random = Arc::new(SeededRandom::new(SEED.replace(SEED.get() + 1)));
        if kms.api_version == "v1" {
            return Ok(Arc::new(KmsV1::new(service, 10, clock, random, Arc::new(Unobserved))));
        }

        let observer = Arc::new(Unobserved);
        let provider = KmsV2::new(KmsV2Parts { name: kms.name.clone(), service, clock, random, observer });
        provider.probe().map_err(|error| error.text)?;
        Ok(Arc::new(provider))
    }
}
