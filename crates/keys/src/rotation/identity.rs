//! The identity Leases by which the manager finds API servers that no Node and no agent reveals.
//!
//! kube-apiserver maintains its own Lease. The Lease of `coffer apiserver` is named after the start time in the
//! server's metrics, which is also how an agent's report identifies the process.

use std::time::Duration;

use coffer_runtime::api::{Api, ApiError, LEASES, ObjectKey, Preconditions};
use coffer_types::time::{Clock, Timestamp, rfc3339_micro};
use serde_json::{Value as Json, json};

use super::changes::Changes;
use super::kinds::{CONFIG_CRD, CONFIG_NAME, CONFIGS, FIELD_MANAGER, NAMESPACE, create, list, text};
use super::status::is_recent;

const LABEL: &str = "apiserver.kubernetes.io/identity";
const COFFER: &str = "coffer-apiserver";
/// The interval at which both kube-apiserver and `coffer apiserver` renew their Leases.
const RENEWAL: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(1);
/// A server counts as running for this long after it last renewed its Lease.
const LEASE_DURATION: Duration = Duration::from_secs(120);
/// An API server's identity Lease that has not been renewed for this long is deleted by the next `coffer apiserver`
/// that starts.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// An API server whose identity Lease has not expired.
pub(super) struct RunningServer {
    pub(super) lease: String,
    /// The server's name in messages: its host, with its Lease or its address.
    pub(super) description: String,
}

/// Lists the API servers whose identity Leases have not expired.
pub(super) async fn running(api: &Api, now: Timestamp) -> Result<Vec<RunningServer>, ApiError> {
    let leases = list(api, &LEASES, &format!("{LABEL} in (kube-apiserver,{COFFER})")).await?;
    let describe = |lease: &Json| {
        let name = text(lease, "/metadata/name");
        let description = match lease["metadata"]["labels"]["kubernetes.io/hostname"].as_str() {
            Some(host) => format!("{host} ({name})"),
            None if started_micros(name).is_some() => holder(lease).to_owned(),
            None => name.to_owned(),
        };
        RunningServer { lease: name.to_owned(), description: description.escape_debug().to_string() }
    };
    Ok(leases.iter().filter(|lease| is_renewed(lease, now, LEASE_DURATION)).map(describe).collect())
}

/// Parses the start time of a `coffer apiserver` from the name of its Lease. Returns `None` for any other Lease.
pub(super) fn started_micros(lease: &str) -> Option<i64> {
    lease.strip_prefix(COFFER)?.strip_prefix('-')?.parse().ok()
}

fn is_renewed(lease: &Json, now: Timestamp, within: Duration) -> bool {
    is_recent(text(lease, "/spec/renewTime").parse().ok(), now, within)
}

fn holder(lease: &Json) -> &str {
    text(lease, "/spec/holderIdentity")
}

/// The Lease by which a `coffer apiserver` process shows that it runs, so that key rotation waits for it to load a new
/// key.
pub struct Identity {
    api: Api,
    key: ObjectKey,
    holder: String,
    /// Whether this process has tried to write the Lease, so that it may exist.
    written: bool,
    /// Whether the Leases of earlier processes have been deleted.
    has_deleted_old_leases: bool,
}

impl Identity {
    /// The name of the EtcdEncryptionConfig's CRD. Until it is installed, there is no key rotation, and no Lease is
    /// needed.
    pub const CRD: &str = CONFIG_CRD;

    /// Prepares the Lease without writing it. `holder` names the server's host and address, and `started_micros` is the
    /// process's start time as its metrics report it.
    pub fn new(api: Api, holder: String, started_micros: i64) -> Self {
        let key = ObjectKey::new(NAMESPACE, format!("{COFFER}-{started_micros}"));
        Self { api, key, holder, written: false, has_deleted_old_leases: false }
    }

    /// Keeps the Lease for as long as an EtcdEncryptionConfig exists. Runs until the future is dropped.
    pub async fn keep(&mut self, clock: &dyn Clock) -> std::convert::Infallible {
        let mut changes = Changes::of_config(&self.api, clock);
        loop {
            match self.reconcile(clock.now()).await {
                Ok(()) if self.written => clock.sleep(RENEWAL).await,
                Ok(()) => changes.wait(RENEWAL).await,
                Err(error) => {
                    tracing::debug!(%error, "cannot update the identity Lease");
                    clock.sleep(RETRY).await;
                }
            }
        }
    }

    /// Deletes the Lease, if this process has written it.
    pub async fn release(&mut self) -> Result<(), ApiError> {
        if self.written {
            self.api.delete(&LEASES, &self.key, Preconditions::default()).await?;
            self.written = false;
        }
        Ok(())
    }

    async fn reconcile(&mut self, now: Timestamp) -> Result<(), ApiError> {
        // After a failed read, an existing Lease is still renewed: the error does not show that rotation has ended.
        match self.api.get::<Json>(&CONFIGS, &ObjectKey::new("", CONFIG_NAME)).await {
            Ok(None) => return self.release().await,
            Err(error) if !self.written => return Err(error),
            _ => self.written = true,
        }

        let lease = json!({
            "metadata": {"name": self.key.name, "labels": {LABEL: COFFER}},
            "spec": {
                "holderIdentity": self.holder, "leaseDurationSeconds": LEASE_DURATION.as_secs(), "renewTime": rfc3339_micro(now),
            },
        });
        match self.api.merge_patch::<Json>(&LEASES, &self.key, "", &lease, FIELD_MANAGER).await {
            Err(error) if error.is_not_found() => create(&self.api, &LEASES, lease).await?,
            result => drop(result?),
        }

        if !self.has_deleted_old_leases {
            self.delete_old_leases(now).await?;
            self.has_deleted_old_leases = true;
        }
        Ok(())
    }

    /// Deletes the Leases of abandoned servers, and those of earlier processes with this one's holder.
    /// The holder includes the listening address, so such a process must have ended.
    async fn delete_old_leases(&self, now: Timestamp) -> Result<(), ApiError> {
        for lease in list(&self.api, &LEASES, &format!("{LABEL}={COFFER}")).await? {
            let key = ObjectKey::new(NAMESPACE, text(&lease, "/metadata/name"));
            let has_ended = holder(&lease) == self.holder || !is_renewed(&lease, now, ABANDONED_AFTER);
            if key != self.key && has_ended {
                self.api.delete(&LEASES, &key, Preconditions::default()).await?;
            }
        }
        Ok(())
    }
}
