//! Create, update and delete. Each is a transaction on the key's revision; an update or deletion retries
//! after a conflict.

use std::borrow::Cow;
use std::sync::Arc;

use coffer_types::meta::Meta;
use coffer_types::{SecretBytes, Status, Value};

use super::error::from_kv;
use super::objects::Opened;
use super::range::read_key;
use super::store::Store;
use super::{Current, DeleteCheck, Preconditions, Stored, Updater};
use crate::key::ObjectKey;
use crate::kv::{Compare, KeyValue, KvError, Op, OpResponse, RangeRequest, Revision, Txn, TxnResponse};
use crate::statistics::Operation;

/// The object that a write expects to find in the store.
struct Expected {
    /// `None` if the object does not exist.
    stored: Option<Arc<Stored>>,
    /// Whether a write would encrypt the object differently. The cache does not know, so for its objects this
    /// is `false`.
    stale: bool,
    /// Whether the object was read from the store, as opposed to the cache.
    confirmed: bool,
}

impl Expected {
    fn revision(&self) -> Revision {
        self.stored.as_ref().map_or(0, |stored| stored.revision)
    }
}

/// The result of a conditional write to one key.
enum Outcome {
    /// The write was committed at this revision.
    Committed(Revision),
    /// The key had changed. This is its current value, if it still exists.
    Conflict(Option<KeyValue>),
}

impl Store {
    pub(super) async fn create_object(
        &self,
        namespace: &str,
        name: &str,
        object: &Value,
        ttl_seconds: u64,
    ) -> Result<Arc<Stored>, Status> {
        if !matches!(object.resource_version(), "" | "0") {
            return Err(Status::plain("resourceVersion should not be set on objects to be created"));
        }

        let key = self.key(namespace, name)?;
        let plain = self.objects.encode(Cow::Borrowed(object))?;
        let lease = self.lease_for(ttl_seconds).await?;

        let txn = Txn {
            compare: vec![Compare::ModRevision(key.bytes(), 0)],
            success: vec![Op::Put { key: key.bytes(), value: self.objects.encrypt(&key, &plain)?, lease }],
            failure: Vec::new(),
        };
        match self.commit(Operation::Create, txn).await? {
            TxnResponse { succeeded: true, revision, .. } => self.written(&key, plain, revision),
            _ => Err(self.already_exists(&key, name).await),
        }
    }

    /// Applies `updater` to the expected state of an object, and writes the result if the store still has that state.
    /// After a conflict, it starts again from the stored one.
    pub(super) async fn update_object(
        &self,
        namespace: &str,
        name: &str,
        preconditions: &Preconditions,
        create_missing: bool,
        updater: &mut dyn Updater,
    ) -> Result<Arc<Stored>, Status> {
        let key = self.key(namespace, name)?;
        // The first attempt starts from the cached object. `state.confirmed` says whether it came from the store.
        let mut state = match self.expect_cached(&key) {
            Some(state) => state,
            None if create_missing && self.is_absent(&key).await? => self.state_of(None)?,
            None => self.read(&key).await?,
        };

        loop {
            if state.stored.is_none() && !create_missing {
                return Err(self.objects.resource.not_found(name));
            }

            // Check the preconditions, and compute the new object.
            let object = self.decode_state(&state)?;
            let object = match self.check_preconditions(&key, name, preconditions, object.as_ref()) {
                Ok(()) => updater.update(Current { object, revision: state.revision() }).await,
                Err(error) => Err(error),
            };
            let object = match object {
                Ok(object) => object,
                Err(error) if state.confirmed => return Err(error),
                // The cached object may be outdated, and the current one may be accepted.
                Err(error) => match self.reread_if_changed(&key, &state).await? {
                    None => return Err(error),
                    Some(fresh) => {
                        state = fresh;
                        continue;
                    }
                },
            };

            // Skip the write if it would change nothing.
            let plain = self.objects.encode(Cow::Owned(object))?;
            // `stale` means that a write would encrypt the object differently, as after a key rotation.
            if !state.stale && has_same_bytes(&state, &plain) {
                // Before the write is skipped, the store has to confirm that the cached object is current.
                if !state.confirmed {
                    state = self.read(&key).await?;
                    if !has_same_bytes(&state, &plain) {
                        continue;
                    }
                }
                // An unchanged object is written only if it must be encrypted again.
                if !state.stale
                    && let Some(stored) = &state.stored
                {
                    return Ok(stored.clone());
                }
            }

            // Write the object, if its revision is still the expected one. `lease_for(0)` applies the resource's TTL,
            // if any.
            let put = Op::Put {
                key: key.bytes(),
                value: self.objects.encrypt(&key, &plain)?,
                lease: self.lease_for(0).await?,
            };
            match self.write_if_unchanged(&key, state.revision(), put).await? {
                Outcome::Committed(revision) => return self.written(&key, plain, revision),
                Outcome::Conflict(kv) => state = self.state_of(kv)?,
            }
        }
    }

    /// Deletes an object if the preconditions and `check` accept its stored state. After a conflict, it checks the
    /// newer state.
    pub(super) async fn delete_object(
        &self,
        namespace: &str,
        name: &str,
        preconditions: &Preconditions,
        check: &mut dyn DeleteCheck,
    ) -> Result<Arc<Stored>, Status> {
        let key = self.key(namespace, name)?;
        // The first attempt starts from the cached object, if any. `state.confirmed` says whether it came from the
        // store.
        let mut state = match self.expect_cached(&key) {
            Some(state) => state,
            None => self.read(&key).await?,
        };

        loop {
            let Some(stored) = state.stored.clone() else {
                return Err(self.objects.resource.not_found(name));
            };

            let object = self.objects.decode(&stored).map_err(|error| error.on_write())?;
            let allowed = match self.check_preconditions(&key, name, preconditions, Some(&object)) {
                Ok(()) => check.check(&object).await,
                Err(error) => Err(error),
            };
            // A rejection of the cached object is final only if the store has the same revision.
            if let Err(error) = allowed {
                if state.confirmed {
                    return Err(error);
                }
                match self.reread_if_changed(&key, &state).await? {
                    None => return Err(error),
                    Some(fresh) => {
                        state = fresh;
                        continue;
                    }
                }
            }

            match self.write_if_unchanged(&key, stored.revision, Op::Delete { key: key.bytes() }).await? {
                Outcome::Committed(revision) => {
                    return Ok(stored.at_revision(revision));
                }
                Outcome::Conflict(kv) => state = self.state_of(kv)?,
            }
        }
    }

    /// Deletes an object only if its stored value cannot be decrypted or decoded.
    pub(super) async fn delete_unreadable_object(
        &self,
        namespace: &str,
        name: &str,
        dry_run: bool,
    ) -> Result<(), Status> {
        let key = self.key(namespace, name)?;
        let (mut kv, _) = read_key(&self.shared, &self.objects, key.bytes(), 0).await.map_err(from_kv)?;

        loop {
            let present = kv.ok_or_else(|| self.objects.resource.not_found(name))?;
            let readable =
                self.objects.open(&present).is_ok_and(|opened| self.objects.decode(&opened.stored).is_ok());
            if readable {
                return Err(self.objects.resource.invalid_object(
                    name,
                    &key,
                    "unsafe deletion is not allowed because the object is decodable from storage".to_owned(),
                ));
            }
            if dry_run {
                return Ok(());
            }

            let delete = Op::Delete { key: key.bytes() };
            match self.write_if_unchanged(&key, present.mod_revision, delete).await? {
                Outcome::Committed(_) => return Ok(()),
                Outcome::Conflict(current) => kv = current,
            }
        }
    }

    /// Returns the cached object. If it is current, this saves a read; if not, the transaction detects the
    /// conflict.
    fn expect_cached(&self, key: &ObjectKey) -> Option<Expected> {
        let stored = self.cache.peek(key.tail())?;
        Some(Expected { stored: Some(stored), stale: false, confirmed: false })
    }

    /// Whether the key does not exist. Concurrent callers share a round trip, which helps when many new
    /// objects are applied at once.
    async fn is_absent(&self, key: &ObjectKey) -> Result<bool, Status> {
        match self.request(Operation::Get, self.shared.round_trips.last_change(key.bytes())).await {
            Ok(revision) => Ok(revision == 0),
            // A store that rejects the shared request may still serve a read of the one key.
            Err(KvError::Other(_)) => Ok(false),
            Err(error) => Err(from_kv(error)),
        }
    }

    async fn read(&self, key: &ObjectKey) -> Result<Expected, Status> {
        let (kv, _) = read_key(&self.shared, &self.objects, key.bytes(), 0).await.map_err(from_kv)?;
        self.state_of(kv)
    }

    /// Reads the object from the store, and returns it if it differs from the `cached` one.
    async fn reread_if_changed(
        &self,
        key: &ObjectKey,
        cached: &Expected,
    ) -> Result<Option<Expected>, Status> {
        let fresh = self.read(key).await?;
        Ok((fresh.revision() != cached.revision()).then_some(fresh))
    }

    /// Decrypts a key's value that was read from the store. `None` stands for a key that does not exist.
    fn state_of(&self, kv: Option<KeyValue>) -> Result<Expected, Status> {
        let Some(kv) = kv else { return Ok(Expected { stored: None, stale: false, confirmed: true }) };
        let Opened { stored, stale } = self.objects.open(&kv).map_err(|error| error.on_write())?;
        Ok(Expected { stored: Some(stored), stale, confirmed: true })
    }

    fn decode_state(&self, state: &Expected) -> Result<Option<Value>, Status> {
        let decode = |stored: &Arc<Stored>| self.objects.decode(stored).map_err(|error| error.on_write());
        state.stored.as_ref().map(decode).transpose()
    }

    fn check_preconditions(
        &self,
        key: &ObjectKey,
        name: &str,
        preconditions: &Preconditions,
        object: Option<&Value>,
    ) -> Result<(), Status> {
        // An object that does not exist yet has no UID and no resource version.
        let (uid, revision) = object.map_or(("", ""), |object| (object.uid(), object.resource_version()));
        let fields = [
            ("UID", &preconditions.uid, uid),
            ("ResourceVersion", &preconditions.resource_version, revision),
        ];
        for (field, wanted, present) in fields {
            if let Some(wanted) = wanted
                && wanted != present
            {
                let message = format!(
                    "Precondition failed: {field} in precondition: {wanted}, {field} in object meta: {present}"
                );
                return Err(self.objects.resource.invalid_object(name, key, message));
            }
        }
        Ok(())
    }

    /// Runs `op` if the key was last changed at `revision`, and otherwise reads the key.
    async fn write_if_unchanged(
        &self,
        key: &ObjectKey,
        revision: Revision,
        op: Op,
    ) -> Result<Outcome, Status> {
        let operation = if matches!(op, Op::Delete { .. }) { Operation::Delete } else { Operation::Update };
        let txn = Txn {
            compare: vec![Compare::ModRevision(key.bytes(), revision)],
            success: vec![op],
            failure: vec![Op::Range(RangeRequest {
                start: key.bytes(),
                limit: 1,
                ..RangeRequest::default()
            })],
        };

        let response = self.commit(operation, txn).await?;
        if response.succeeded {
            return Ok(Outcome::Committed(response.revision));
        }
        match response.responses.into_iter().next() {
            Some(OpResponse::Range(range)) => Ok(Outcome::Conflict(range.items.into_iter().next())),
            _ => Err(Status::internal("the store returned an unexpected response to a read")),
        }
    }

    async fn commit(&self, operation: Operation, txn: Txn) -> Result<TxnResponse, Status> {
        let result = self.request(operation, self.shared.kv.txn(txn)).await;
        if matches!(result, Err(KvError::LeaseNotFound)) {
            self.leases.forget().await;
        }
        result.map_err(from_kv)
    }

    /// Builds the result of a write from the plaintext that was committed at `revision`.
    fn written(
        &self,
        key: &ObjectKey,
        plain: SecretBytes,
        revision: Revision,
    ) -> Result<Arc<Stored>, Status> {
        self.objects.stored(key.context(), plain, revision).map_err(|error| error.on_write())
    }

    /// The 409 of a create, which mentions if the existing object is being deleted.
    async fn already_exists(&self, key: &ObjectKey, name: &str) -> Status {
        let mut status = self.objects.resource.already_exists(name);
        let terminating = match self.read(key).await.and_then(|state| self.decode_state(&state)) {
            Ok(object) => object.is_some_and(|object| object.deletion_timestamp().is_some()),
            // The conflict is reported even if the object cannot be read.
            Err(_) => false,
        };

        if terminating {
            status.message = format!("object is being deleted: {}", status.message);
        }
        status
    }
}

fn has_same_bytes(state: &Expected, plain: &SecretBytes) -> bool {
    state.stored.as_ref().is_some_and(|stored| stored.bytes == plain.expose())
}
