//! Finds out from which etcd key an undecryptable value was moved.
//!
//! aesgcm and KMS plugins authenticate a value with its etcd key, so it decrypts only under the original one, which
//! can be found by trying the others. Values of aescbc and secretbox decrypt anywhere; `place.rs` checks those.

use coffer_crypto::{Cause, Provider};
use coffer_store::stored_resource::stored_resource;

use super::report::Tally;
use super::verdict::{Auditor, ValueInfo, Verdict};

/// How many undecryptable values an audit keeps, to test whether they were moved from another etcd key.
const MAX_SUSPECTS: usize = 1_000;
/// The limit on the total size of the undecryptable values that an audit keeps, to try them under other etcd keys.
const MAX_SUSPECT_BYTES: usize = 16 << 20;

/// How many pairs of value and key are tried, so that the audit of a badly damaged store still ends soon.
const MAX_TRIES: u64 = 5_000_000;

/// How many attempts to decrypt a value under another etcd key may call a KMS plugin, which is thousands of times
/// slower than a local key.
const MAX_PLUGIN_TRIES: u64 = 10_000;

/// The undecryptable values that may have been moved, and the effort spent on them so far.
#[derive(Default)]
pub(super) struct Suspects {
    copies: Vec<Suspect>,
    bytes: usize,
    tries: u64,
    /// The number of attempts to decrypt under another etcd key that may have called a KMS plugin.
    plugin_tries: u64,
}

struct Suspect {
    etcd_key: String,
    /// The ciphertext.
    stored: Vec<u8>,
    /// Whether each try may call the plugin, because KMS v1 need not cache data keys.
    calls_plugin: bool,
    found: bool,
}

impl Suspects {
    /// Keeps a value for later attempts if it may decrypt under another etcd key.
    pub(super) fn note(&mut self, info: &ValueInfo<'_>, verdict: &Verdict, etcd_key: &str, stored: &[u8]) {
        let provider = info.under.as_ref().map(|under| under.provider);
        let is_bound_to_key = matches!(provider, Some(Provider::AesGcm | Provider::KmsV1 | Provider::KmsV2));
        // Any other error is the same under every etcd key, and a plugin that does not respond is not called again.
        let may_decrypt = matches!(verdict, Verdict::Undecryptable(error) if error.cause == Cause::WrongKey);
        let has_room = self.copies.len() < MAX_SUSPECTS && self.bytes + stored.len() <= MAX_SUSPECT_BYTES;
        if is_bound_to_key && has_room && may_decrypt {
            self.bytes += stored.len();
            self.copies.push(Suspect {
                etcd_key: etcd_key.to_owned(),
                stored: stored.to_vec(),
                calls_plugin: provider == Some(Provider::KmsV1),
                found: false,
            });
        }
    }

    /// Whether the audit has found no undecryptable value that may have been moved.
    pub(super) fn is_empty(&self) -> bool {
        self.copies.is_empty()
    }

    /// Tries to decrypt each kept value of the same resource under the etcd key `candidate`. A success shows that the
    /// value was moved from there, and is recorded in `tally`.
    pub(super) fn try_key(&mut self, auditor: &Auditor, candidate: &str, tally: &mut Tally) {
        let Some((resource, _)) = stored_resource(auditor.root(), candidate) else { return };
        for suspect in &mut self.copies {
            let is_same_resource =
                stored_resource(auditor.root(), &suspect.etcd_key).is_some_and(|own| own.0 == resource);
            let is_over_limit =
                self.tries >= MAX_TRIES || (suspect.calls_plugin && self.plugin_tries >= MAX_PLUGIN_TRIES);
            if suspect.found || !is_same_resource || suspect.etcd_key == candidate || is_over_limit {
                continue;
            }

            self.tries += 1;
            self.plugin_tries += u64::from(suspect.calls_plugin);
            if auditor.decrypts_as(resource, &suspect.stored, candidate.as_bytes()) {
                suspect.found = true;
                tally.mark_moved(&suspect.etcd_key, candidate);
            }
        }
    }
}
