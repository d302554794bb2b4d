//! The Lease that tells `coffer trace` and the operator which versions of its Secrets a command has.

use std::sync::Arc;
use std::time::Duration;

use coffer_inventory::object::Object;
use coffer_inventory::pod::process::expiry;
use coffer_model::annotations::process::{HOLDS, Held};
use coffer_runtime::api::{Api, ApiError, LEASES, ObjectKey, Preconditions};
use coffer_types::terminal::printable;
use coffer_types::time::{Clock, SignedDuration, Timestamp, rfc3339_micro};
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::print::say;

const MANAGER: &str = "coffer-run";
/// How long a Lease counts without a renewal, as during an outage or after SIGKILL.
const DURATION: Duration = Duration::from_secs(900);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a request can delay the start of the command, or Coffer's exit.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Writes the Leases of one `coffer run`.
#[derive(Clone)]
pub(super) struct Announcer {
    pub(super) api: Api,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) namespace: String,
    pub(super) host: String,
}

/// The Lease of one start of the command. A task renews it until [`Self::release`].
pub(super) struct Lease {
    writer: Writer,
    held: watch::Sender<Vec<Held>>,
    renewal: JoinHandle<()>,
}

#[derive(Clone)]
struct Writer {
    announcer: Announcer,
    key: ObjectKey,
    since: Timestamp,
    /// How far the server's clock is ahead of this host's. The Lease's times are compared with the server's.
    skew: SignedDuration,
}

impl Announcer {
    /// Announces a command that is about to start with `held`. If that fails, it warns and keeps trying, unless it is
    /// forbidden: then it returns `None`.
    pub(super) async fn acquire(&self, held: Vec<Held>) -> Option<Lease> {
        let since = self.clock.now();
        let key = ObjectKey::new(&self.namespace, name(&self.host, std::process::id(), since));
        let mut writer = Writer { announcer: self.clone(), key, since, skew: SignedDuration::ZERO };

        let written = self.in_time(writer.create(&held)).await;
        if let Err(error) = &written {
            writer.warn(error);
            if error.code == 403 {
                return None;
            }
        }
        let (held, updates) = watch::channel(held);
        let renewal = tokio::spawn(writer.clone().renew(updates, written.is_ok()));
        Some(Lease { writer, held, renewal })
    }

    /// Deletes the Leases that killed commands have left in the namespace, if this user may.
    async fn delete_expired(&self, now: Timestamp) -> Result<(), ApiError> {
        let path = format!("{}?labelSelector={HOLDS}", LEASES.path(&self.namespace, "", ""));
        let mut expired = Vec::new();
        let mut visit = |lease: Object| {
            if expiry(&lease).is_some_and(|end| end < now.as_second()) {
                expired.push(lease.metadata);
            }
        };
        coffer_inventory::list::each(self.api.client(), &path, &mut visit).await?;
        for lease in expired {
            let unchanged = Preconditions { uid: &lease.uid, resource_version: &lease.resource_version };
            self.api.delete(&LEASES, &ObjectKey::new(&self.namespace, &lease.name), unchanged).await?;
        }
        Ok(())
    }

    async fn in_time<T>(&self, request: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
        tokio::select! {
            result = request => result,
            () = self.clock.sleep(TIMEOUT) => Err(ApiError::unreachable("the server does not respond".to_owned())),
        }
    }
}

impl Lease {
    /// Takes the versions in `newest` for the files that follow their Secrets, and also for all else if the command
    /// `is_current`: it would start with the same values now.
    pub(super) fn update(&self, newest: Vec<Held>, is_current: bool) {
        self.held.send_if_modified(|held| {
            let mut is_modified = false;
            for (old, new) in held.iter_mut().zip(newest).filter(|(old, _)| is_current || old.follows) {
                is_modified |= *old != new;
                *old = new;
            }
            is_modified
        });
    }

    /// Deletes the Lease after the command has ended. After a failure, it expires instead.
    pub(super) async fn release(self) {
        self.renewal.abort();
        drop(self.renewal.await);
        let Writer { announcer, key, .. } = &self.writer;
        drop(announcer.in_time(announcer.api.delete(&LEASES, key, Preconditions::default())).await);
    }
}

impl Writer {
    async fn renew(mut self, mut updates: watch::Receiver<Vec<Held>>, mut is_written: bool) {
        let announcer = self.announcer.clone();
        drop(announcer.in_time(announcer.delete_expired(self.on_server(announcer.clock.now()))).await);
        loop {
            tokio::select! {
                Ok(()) = updates.changed() => {}
                () = announcer.clock.sleep(if is_written { RENEWAL_INTERVAL } else { RETRY_INTERVAL }) => {}
            }
            let held = updates.borrow_and_update().clone();
            let written = announcer.in_time(self.write(&held)).await;
            if let (Err(error), true) = (&written, is_written) {
                self.warn(error);
            }
            is_written = written.is_ok();
        }
    }

    async fn write(&mut self, held: &[Held]) -> Result<(), ApiError> {
        match self.patch(held).await {
            Err(error) if error.is_not_found() => self.create(held).await,
            result => result,
        }
    }

    async fn patch(&self, held: &[Held]) -> Result<(), ApiError> {
        self.announcer
            .api
            .merge_patch::<IgnoredAny>(&LEASES, &self.key, "", &self.manifest(held), MANAGER)
            .await
            .map(drop)
    }

    /// Creates the Lease, and corrects its times if its creation shows that the clocks differ.
    async fn create(&mut self, held: &[Held]) -> Result<(), ApiError> {
        let Announcer { api, clock, .. } = &self.announcer;
        let sent = clock.now();
        let lease: coffer_model::Object =
            api.create(&LEASES, &self.key, "", &self.manifest(held), MANAGER).await?;
        let skew = lease.metadata.creation_timestamp.map_or(self.skew, |it| skew(sent, it.0, clock.now()));
        if std::mem::replace(&mut self.skew, skew) == skew { Ok(()) } else { self.patch(held).await }
    }

    fn on_server(&self, time: Timestamp) -> Timestamp {
        time.checked_add(self.skew).unwrap_or(time)
    }

    fn manifest(&self, held: &[Held]) -> serde_json::Value {
        json!({
            "apiVersion": LEASES.api_version(),
            "kind": LEASES.kind,
            "metadata": {
                "name": self.key.name,
                "labels": {HOLDS: "true"},
                "annotations": {HOLDS: json!(held).to_string()},
            },
            "spec": {
                "holderIdentity": format!("{}, process {}", self.announcer.host, std::process::id()),
                "leaseDurationSeconds": DURATION.as_secs(),
                "acquireTime": rfc3339_micro(self.on_server(self.since)),
                "renewTime": rfc3339_micro(self.on_server(self.announcer.clock.now())),
            },
        })
    }

    fn warn(&self, error: &ApiError) {
        let cause = match error.code {
            403 => format!("you need create, patch and delete on Leases in namespace {}", self.key.namespace),
            _ => error.to_string(),
        };
        say(&printable(&format!(
            "coffer: warning: cannot announce the command in a Lease, so its credentials can be revoked while it runs: {cause}"
        )));
    }
}

/// How far a server's clock is at least ahead, if it has `stamped` a request with a whole second between the host's times
/// `sent` and `received`. It is negative if that clock is behind.
fn skew(sent: Timestamp, stamped: Timestamp, received: Timestamp) -> SignedDuration {
    let ahead = (stamped.as_second() - received.as_second()).max(0);
    let behind = (sent.as_second() - stamped.as_second()).max(0);
    SignedDuration::from_secs(ahead - behind)
}

/// A name that shows where the command runs, and differs for each start.
fn name(host: &str, process: u32, since: Timestamp) -> String {
    let letters = host.chars().take_while(|it| *it != '.').take(40);
    let short = String::from_iter(
        letters.map(|it| if it.is_ascii_alphanumeric() { it.to_ascii_lowercase() } else { '-' }),
    );
    format!("coffer-run-{short}-{process}-{:.6}", coffer_model::hash::text_hash(&format!("{host} {since}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_outside_the_request_shows_another_clock() {
        let at = |second| Timestamp::from_second(second).unwrap();
        for (stamped, expected) in [(100, 0), (103, 0), (163, 60), (40, -60)] {
            assert_eq!(skew(at(100), at(stamped), at(103)).as_secs(), expected);
        }
    }
}
