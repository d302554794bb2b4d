//! Makes the record of restored or inherited passwords that of the ExternalSecret as it is synced now. An edit is
//! compared with the record, so any would otherwise seem to ask for new values.

use coffer_model::secret::Secret;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, SECRETS};

use super::controller::Controller;
use super::placeholder;
use super::provenance::Provenance;
use crate::shared::FIELD_MANAGER;

impl Controller {
    /// Accepts the values in the target of `object`, once no edit is pending. No value changes.
    pub(super) async fn accept(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        // A refresh in this pass has changed the status.
        let newest = self.alive(object).filter(|it| it.generation == object.generation);
        let (Ok(spec), Some(object)) = (object.spec.as_deref(), newest) else { return Ok(()) };
        if !self.remember(&object, |memory| memory.awaits_acceptance)
            || object.status.synced != object.current()
            || !placeholder::has_generated(&object, spec)
        {
            return Ok(());
        }
        let (api, key) = (&self.shared.api, object.target());
        let Some(mut secret) = api.get::<Secret>(&SECRETS, &key).await? else { return Ok(()) };
        if Provenance::accept(&object, spec, &self.shared.caches.external_secrets, &mut secret) {
            // Under the manager of the values, the time of this write would look like that of a rotation.
            secret = api.update(&SECRETS, &key, &secret, FIELD_MANAGER).await?;
        }
        self.remember(&object, |memory| {
            memory.saw_provenance(&object, &secret);
            memory.awaits_acceptance = false;
        });
        Ok(())
    }
}
