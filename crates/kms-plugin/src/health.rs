//! Whether the backend can do its job now. `Status`, `/readyz` and the metrics share this verdict.
//!
//! The plugin is healthy only if it has just encrypted and decrypted a value. It tries that every 15 seconds and for
//! each `Status` call, which takes four requests to OpenBao.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use coffer_crypto::kms::KmsEncrypted;
use coffer_runtime::health::Health;
use coffer_runtime::metrics::{Counted, Registry};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use parking_lot::Mutex;

use crate::backend::{Backend, BackendError};

/// The pause between the KMS plugin's own health checks of its backend.
const INTERVAL: Duration = Duration::from_secs(15);
/// The time limit of one health check of the KMS plugin's backend.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How long the `Status` call waits for a new health check before it reports the last result. By default, an API server
/// waits three seconds.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// How many checks must find the write key missing before the API servers are made to stop writing.
const MISSING_KEY_CHECKS: u32 = 2;
/// The plaintext that a health check encrypts and decrypts. It has the size of an API server's seed.
const PROBE: &[u8; 32] = b"coffer kms-plugin: health check.";

/// Checks the backend, and keeps the latest result.
pub(super) struct Monitor {
    backend: Arc<dyn Backend>,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The result of the last check; `None` before the first.
    result: Option<Result<(), BackendError>>,
    /// When the last health check started, in monotonic time. A slow check does not overwrite the result of a later
    /// one.
    started: Duration,
    /// The last ID of a write key that worked.
    key_id: String,
    /// How many checks have found the write key missing since the last one passed.
    missing_key_checks: u32,
    /// The health check's plaintext, encrypted under the write key. It is decrypted once more when that key changes, to
    /// detect that the old key is gone.
    encrypted_probe: Option<KmsEncrypted>,
    /// Whether a write key was replaced and did not decrypt afterwards. Only a restart clears this, because
    /// restoring that key loses its successor, under which servers may have written meanwhile.
    has_lost_key: bool,
}

impl Monitor {
    pub(super) fn new(backend: Arc<dyn Backend>, clock: Arc<dyn Clock>) -> Self {
        Self { backend, clock, state: Mutex::default() }
    }

    /// Returns the last ID of a write key that worked, or an empty string if none has.
    pub(super) fn key_id(&self) -> String {
        self.state.lock().key_id.clone()
    }

    /// The key ID with which `Status` reports a failure.
    ///
    /// kube-apiserver keeps writing with its cached seed for as long as it gets that seed's key ID, however unhealthy
    /// the plugin is. That bridges an outage. But under a key that is gone, those values would be lost at its next
    /// restart, so the ID is then left out.
    pub(super) fn key_id_while_unhealthy(&self) -> String {
        let state = self.state.lock();
        if state.missing_key_checks < MISSING_KEY_CHECKS { state.key_id.clone() } else { String::new() }
    }

    /// Encrypts and decrypts a value, and returns the ID of the write key. It logs changes after the first check.
    pub(super) async fn check(&self) -> Result<String, BackendError> {
        let started = self.clock.monotonic();
        let result = tokio::select! {
            biased;
            result = self.round_trip() => result,
            () = self.clock.sleep(TIMEOUT) => {
                Err(BackendError::Unavailable(format!("the backend did not respond within {} s", TIMEOUT.as_secs())))
            }
        };

        let mut state = self.state.lock();
        if started < state.started {
            return result;
        }
        state.started = started;
        match &result {
            Ok(_) => state.missing_key_checks = 0,
            Err(BackendError::NoSuchKey(_)) => {
                state.missing_key_checks = state.missing_key_checks.saturating_add(1)
            }
            Err(_) => {}
        }

        let verdict = result.clone().map(|key_id| state.key_id = key_id);
        if state.result.as_ref().is_some_and(|last| *last != verdict) {
            match &result {
                Ok(key) => tracing::info!(key, "the backend is healthy again"),
                Err(error) => tracing::warn!(%error, "the backend is unhealthy"),
            }
        }
        state.result = Some(verdict);
        result
    }

    /// Checks the backend for a `Status` call, and returns the ID of the write key. A slow check continues in the
    /// background, and the last result is returned.
    pub(super) async fn status(self: &Arc<Self>) -> Result<String, BackendError> {
        let monitor = self.clone();
        let check = tokio::spawn(async move { monitor.check().await });
        let last_result = async {
            self.clock.sleep(STATUS_TIMEOUT).await;
            self.state.lock().result.clone()
        };
        tokio::select! {
            biased;
            result = check => result.map_err(|_| BackendError::Unavailable("the check was interrupted".to_owned()))?,
            Some(result) = last_result => result.map(|()| self.key_id()),
        }
    }

    /// Checks at each interval, so that a fault shows although no server calls.
    pub(super) async fn run(&self) -> Infallible {
        loop {
            self.clock.sleep(INTERVAL).await;
            // The check records and logs its own result.
            let _ = self.check().await;
        }
    }

    async fn round_trip(&self) -> Result<String, BackendError> {
        // This comes first, because the transit engine may create a missing key when it encrypts.
        let key_id = self.backend.current_key_id().await?;
        let encrypted = self.backend.encrypt(&SecretBytes::new(PROBE.to_vec())).await?;
        self.decrypt_probe(&encrypted).await?;
        self.check_previous_key(encrypted).await;
        Ok(key_id)
    }

    async fn decrypt_probe(&self, encrypted: &KmsEncrypted) -> Result<(), BackendError> {
        if self.backend.decrypt(encrypted).await?.expose() != PROBE {
            return Err(BackendError::Invalid(
                "the backend failed an encrypt and decrypt round trip".to_owned(),
            ));
        }
        Ok(())
    }

    /// Notices a key that was deleted and created again, which passes the round trip.
    ///
    /// That must not fail `Status`: a running server can still rewrite its values under the new key, but only
    /// while the plugin reports that it is healthy.
    async fn check_previous_key(&self, current: KmsEncrypted) {
        let previous =
            self.state.lock().encrypted_probe.clone().filter(|probe| probe.key_id != current.key_id);
        if let Some(previous) = previous
            && let Err(error) = self.decrypt_probe(&previous).await
        {
            if matches!(error, BackendError::Unavailable(_) | BackendError::Denied(_)) {
                return;
            }
            self.state.lock().has_lost_key = true;
            tracing::error!(
                key = previous.key_id,
                %error,
                "the previous write key no longer decrypts: run `coffer keys migrate` and `coffer audit` before \
                 any API server restarts, and then restart this plugin"
            );
        }
        self.state.lock().encrypted_probe = Some(current);
    }

    /// Returns the readiness checks, and publishes them and the token's lifetime in `metrics`.
    pub(super) fn export(self: &Arc<Self>, metrics: &Registry) -> Arc<Health> {
        let health = Arc::new(Health::default());
        let monitor = self.clone();
        health.add("key", move || monitor.state.lock().result == Some(Ok(())));
        let monitor = self.clone();
        health.add("previous-key", move || !monitor.state.lock().has_lost_key);
        health.export(metrics);

        let help = "When a token expires that the plugin can neither renew further nor replace.";
        let gauge = metrics.gauge("coffer_kms_token_end_timestamp_seconds", help, &["key"]);
        let monitor = self.clone();
        metrics.on_render(move || {
            let mut series = Counted::default();
            if let Some(end) = monitor.backend.credential_end() {
                series.number(&[&monitor.key_id()], end.as_second() as f64);
            }
            gauge.replace(series);
        });
        health
    }
}
