//! Keeps one node's encryption configuration in its Lease. The file is only read.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coffer_config::encryption::reload::content_hash;
use coffer_runtime::api::{Api, LEASES, ObjectKey, Preconditions};
use coffer_runtime::outage::{Cause, Outages};
use coffer_types::time::{Clock, rfc3339_micro};
use serde_json::{Value as Json, json};

use super::files::read;
use super::lease::{self, ESCROW, NodeEscrow, Part, Record};
use super::recipients::Recipients;
use crate::error::Error;
use crate::key_file::KeyFile;
use crate::key_file::layout::{KeyId, names};
use crate::objects::{FIELD_MANAGER, NAMESPACE, create};

/// How often the Lease with a node's encrypted keys is renewed if nothing has changed, to show that the node still has
/// that file.
const HEARTBEAT: Duration = Duration::from_secs(60);
/// How many keys one encrypted block of a node's escrow collects. Beyond it, the former keys stay in their block, and
/// keys that leave the file later begin a new one.
const MOST_KEYS_IN_PART: usize = 200;

/// Keeps a node's encryption keys in a Lease, encrypted to age recipients, so that every backup of etcd contains them.
/// This copy is the node's escrow.
pub struct Keeper {
    api: Api,
    node: String,
    file: PathBuf,
    recipients: Recipients,
    clock: Arc<dyn Clock>,
    /// The keys that this process has seen in the file.
    seen: KeyFile,
    /// The encrypted keys that the Lease should hold. They are kept here to survive a deletion of the Lease and a
    /// restore of etcd.
    wanted: Option<Record>,
    /// Whether this process has written the Lease. It does so at its start, because a Lease that is older than the API
    /// server may only be part of a restored backup.
    has_renewed: bool,
    outages: Outages,
}

impl Keeper {
    /// `file` is the EncryptionConfiguration of the API server on `node`.
    pub fn new(api: Api, node: String, file: PathBuf, recipients: Recipients, clock: Arc<dyn Clock>) -> Self {
        let outages = Outages::new("escrow", clock.clone());
        Self {
            api,
            node,
            file,
            recipients,
            clock,
            seen: KeyFile::default(),
            wanted: None,
            has_renewed: false,
            outages,
        }
    }

    /// Checks at each interval until the future is dropped, and passes each result to `report`.
    pub async fn run(mut self, interval: Duration, report: impl Fn(bool)) -> Infallible {
        loop {
            report(self.check().await);
            self.clock.sleep(interval).await;
        }
    }

    /// Brings the encrypted keys in the node's Lease up to date with its encryption file. Returns whether that
    /// succeeded, and logs a new failure.
    pub async fn check(&mut self) -> bool {
        let Err(error) = self.reconcile().await else {
            self.outages.succeeded(&self.node);
            return true;
        };
        if self.outages.record_failure(&self.node, Cause::Other, &error.to_string()) {
            tracing::warn!("the escrow is not up to date, so new backups may lack a key: {error}");
        }
        false
    }

    async fn reconcile(&mut self) -> Result<(), Error> {
        let key = ObjectKey::new(NAMESPACE, lease::name(&self.node));
        if self.recipients.is_unset() {
            return Ok(());
        }
        if self.recipients.names().is_empty() {
            self.api.delete(&LEASES, &key, Preconditions::default()).await?;
            self.recipients = Recipients::default();
            return Ok(());
        }

        // The file is read before any request, so that a key that is in it only during an outage is escrowed too.
        let record = self.read_file()?;
        let object: Option<Json> = self.api.get(&LEASES, &key).await?;
        let stored = object.as_ref().and_then(NodeEscrow::of);
        let stored_parts = stored.iter().flat_map(|stored| stored.record.clone().into_parts());
        let record = self.set_wanted(record, stored_parts);

        let now = self.clock.now();
        let is_up_to_date = stored
            .is_some_and(|stored| stored.record == record && stored.is_confirmed_within(HEARTBEAT, now));
        if is_up_to_date && self.has_renewed {
            return Ok(());
        }

        let mut lease = json!({
            "metadata": {"name": key.name, "labels": {ESCROW: "true"}, "annotations": {ESCROW: json!(record).to_string()}},
            "spec": {"holderIdentity": self.node, "renewTime": rfc3339_micro(now)},
        });
        if let Some(object) = object {
            // An earlier process may still be running. The precondition keeps this one from overwriting its parts.
            lease["metadata"]["resourceVersion"] = object["metadata"]["resourceVersion"].clone();
            self.api.merge_patch::<Json>(&LEASES, &key, "", &lease, FIELD_MANAGER).await?;
        } else {
            create(&self.api, &LEASES, lease).await?;
        }
        self.has_renewed = true;
        Ok(())
    }

    /// Reads the node's encryption file, and returns what its Lease should hold. The keys are encrypted again only if
    /// the file has changed.
    fn read_file(&mut self) -> Result<Record, Error> {
        let content = read(&self.file)?;
        let config_hash = content_hash(content.expose());
        if let Some(unchanged) = self.wanted.as_ref().filter(|record| record.config_hash == config_hash) {
            return Ok(unchanged.clone());
        }

        let file = KeyFile::parse(&self.file.display().to_string(), content.expose())?;
        let current = self.encrypt(&file)?;
        let record = Record { config_hash, rules: file.rules.clone(), current, earlier: Vec::new() };
        if record.is_encrypted() {
            tracing::warn!(
                "the file encrypts the Lease that holds the escrow, so backups need the copy \
                 that only coffer up and coffer keys run --etcd-servers write"
            );
        }

        // Keys that have left the file get a part of their own. That part has no key in use, so it can stay after
        // a change of recipients. A key that left before this process started cannot be encrypted again, so its
        // original part stays whole, which the doctor reports.
        let mut former = KeyFile::default();
        if self.seen.keys().count() < MOST_KEYS_IN_PART {
            former.copy_keys(&self.seen, self.seen.keys().filter(|key| !file.has(key)));
        }
        let former_part = self.encrypt(&former)?;
        self.seen = file;
        self.seen.copy_keys(&former, former.keys());

        let previous = self.wanted.take().into_iter().flat_map(Record::into_parts);
        Ok(self.set_wanted(record, [former_part].into_iter().chain(previous)))
    }

    fn encrypt(&self, file: &KeyFile) -> Result<Part, Error> {
        let keys: Vec<KeyId> = file.keys().filter(|key| !key.is_identity()).cloned().collect();
        let data = self.recipients.encrypt(file, &keys, self.clock.now())?;
        Ok(Part { recipients: self.recipients.names().to_vec(), keys, data })
    }

    /// Sets `record` as the content that the Lease should have. Each earlier encrypted block of `parts` is added if it
    /// has a key that `record` lacks.
    fn set_wanted(&mut self, mut record: Record, parts: impl Iterator<Item = Part>) -> Record {
        let dropped = record.keep(parts);
        if !dropped.is_empty() {
            tracing::warn!("the escrow is full, so only earlier backups have {}", names(&dropped));
        }
        self.wanted.insert(record).clone()
    }
}
