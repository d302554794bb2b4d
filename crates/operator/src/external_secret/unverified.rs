//! Detects tokens of an earlier ExternalSecret in an immutable target. If the Secret comes from a backup, they may
//! have been revoked when that ExternalSecret was deleted.

use coffer_model::annotations::credentials::Credentials;
use coffer_model::secret::Secret;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::ApiError;

use super::controller::Controller;
use super::end::End;
use crate::credential::ledger::record::{Destination, GENERATOR_STATES, Record};
use crate::generated::Stored;

/// The annotation with which a person confirms that the tokens in a Secret are valid. Its value is the UID of the
/// ExternalSecret, so it does not outlast a restore.
const VERIFIED: &str = "coffer.dev/token-verified";

impl Controller {
    /// The failure to report if the target has a token of an earlier ExternalSecret, and nothing shows that it is
    /// valid.
    pub(super) async fn unverified_token(
        &self,
        object: &ExternalSecret,
        stored: &Stored,
    ) -> Result<Option<End>, ApiError> {
        let key = object.target();
        let applies = self.shared.settings.generator_state
            && stored
                .delivered()
                .is_some_and(|generation| generation.entries.iter().any(|it| it.doubted && it.revocable));
        let Some(secret) = stored.target.as_ref().filter(|_| applies) else { return Ok(None) };
        if secret.annotation(VERIFIED) == Some(&object.uid) || self.has_live_tokens(object, secret).await? {
            return Ok(None);
        }
        Ok(Some(End::unverified(&key.name).with_message(format!(
            ". Delete secret {} to get a new one, which replaces its other generated values too. If the token works, \
             annotate the secret with {VERIFIED}={}",
            key.name, object.uid
        ))))
    }

    /// Whether the GeneratorStates of the tokens in `secret` still exist, and nobody has ordered their revocation.
    async fn has_live_tokens(&self, object: &ExternalSecret, secret: &Secret) -> Result<bool, ApiError> {
        let states = self.shared.list(GENERATOR_STATES.path(&object.key.namespace, "", "")).await?;
        let states =
            states.iter().map(|it| (it.metadata.name.as_deref().unwrap_or_default(), Record::of(it)));
        let live = Vec::from_iter(states.filter(|(_, state)| !state.is_copy && state.deadline.is_none()));

        // A rename leaves the records of the earlier names.
        let issued = |record: &Credentials| record.entries.values().map(|it| it.since).max();
        let record = Credentials::of(&secret.metadata, &object.key.name)
            .or_else(|| Credentials::all(&secret.metadata).max_by_key(issued));
        let named = record.unwrap_or_default().entries.into_values();
        let named = Vec::from_iter(named.filter(|it| !it.state.is_empty() && it.lease.is_none()));
        if named.is_empty() {
            // An earlier release of Coffer did not record the names of the GeneratorStates.
            let holder = Some(Destination::target_of(object));
            return Ok(live
                .iter()
                .any(|(_, state)| state.destination == holder && state.owner_uid() != object.uid));
        }
        Ok(named.iter().all(|credential| live.iter().any(|(name, _)| *name == credential.state)))
    }
}
