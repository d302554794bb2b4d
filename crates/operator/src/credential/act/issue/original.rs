//! Records the credential that a target had before Coffer issued one, so that the first rotation retires it.
//!
//! A MySQL password is recognized in a connection string, or in a key with `pass` or `pwd` in its name. It needs 8
//! bytes, or 16 if it has only letters of one case. Any other becomes the leftover `original`.

use coffer_model::annotations::credentials::Credentials;
use coffer_model::secret::Secret;
use coffer_providers::contract::Relation;
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_types::time::Timestamp;

use super::Run;
use super::error::Error;
use crate::credential::ledger::record::Record;
use crate::credential::ledger::{self, Edit};
use crate::generator::Resolved;

impl Run {
    /// Creates a GeneratorState for the hand-made credential in the target, if the generator recognizes one.
    ///
    /// Call this between the issue of the successor and its delivery. A repeated call writes the same state.
    pub(super) async fn record_original(&mut self, resolved: &Resolved, key: &str) -> Result<(), Error> {
        // Only a rotation searches for the holders of a value.
        let is_rotated = self.reach.is_cluster() && self.revocable.contains(key);
        let Some(name) = self.destination.secret().filter(|_| is_rotated) else { return Ok(()) };

        let target = ObjectKey::new(&self.owner.namespace, name);
        let Some(target) = self.shared.api.get::<Secret>(&SECRETS, &target).await? else { return Ok(()) };
        // Another ExternalSecret can merge the credential of another account into the same target.
        let entries = Credentials::all(&target.metadata).filter_map(|mut it| it.entries.remove(key));
        for entry in Vec::from_iter(entries) {
            let state = ObjectKey::new(&self.owner.namespace, &entry.state);
            let state = if entry.state.is_empty() { None } else { ledger::get(&self.shared, &state).await? };
            let of_other = state.filter(|it| Record::of(it).owner_uid() != self.owner.uid);
            let issuer = of_other.and_then(|it| Resolved::recorded(&self.shared, &it.spec["resource"]));
            if issuer.is_none_or(|it| it.relation(resolved) != Relation::Unrelated) {
                return Ok(());
            }
        }

        let (recording, context) = self.shared.resolver.connections.generator_context(&self.owner.namespace);
        let Some(original) = resolved.original(&target.data, &resolved.context(&context)).await? else {
            return Ok(());
        };
        let since = target.metadata.creation_timestamp.map_or(Timestamp::UNIX_EPOCH, |it| it.0);
        let mut issued = self.describe(resolved, key, (original, since), &recording);
        issued.state = issued.state.map(|it| ledger::edited(it, &[Edit::Confirm, Edit::Original]));
        self.record(&mut issued).await?;
        Ok(())
    }
}
