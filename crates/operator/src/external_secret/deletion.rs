//! Records how an ExternalSecret with generated passwords is deleted, which decides whether a successor gets them.

use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_resolver::{EXTERNAL_SECRETS, bookkeeping};
use coffer_runtime::api::{ApiError, SECRETS};

use super::controller::Controller;
use super::observe::Target;
use crate::api::cascade::Propagation;
use crate::api::denial::is_denial;
use crate::generated::{Deletion, Record, Stored, writer};
use crate::internal::Error;

impl Controller {
    /// Notes in the record of generated passwords how `object` is being deleted. A record that is damaged, or that
    /// the operator may not write, does not hold up the deletion.
    pub(super) async fn record_deletion(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        if object.spec.as_deref().is_ok_and(|spec| !Stored::is_needed(&self.shared, object, spec)) {
            return Ok(());
        }
        match self.write_deletion(object).await {
            Err(Error::Api(_, error)) if !is_denial(&error) && !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    async fn write_deletion(&self, object: &ExternalSecret) -> Result<(), Error> {
        let mut record = Record::read(&self.shared.api, &writer::subject(object)).await?;
        let section =
            record.sections.get(&object.key.name).filter(|it| it.deletion.is_none() && it.has_passwords());
        let Some(mut section) = section.cloned() else { return Ok(()) };

        let takes_target =
            self.takes_target(object).await.map_err(|error| Error::Api(object.target().name, error))?;
        section.deletion =
            Some(Deletion { takes_target, is_hook: bookkeeping::is_recreated(&object.annotations) });
        record.store(&self.shared.api, &object.key.name, section).await
    }

    /// Whether the garbage collector deletes the target of `object` with it. A successor then gets its generated
    /// passwords back.
    async fn takes_target(&self, object: &ExternalSecret) -> Result<bool, ApiError> {
        let api = &self.shared.api;
        let shown = Propagation::shown(&object.finalizers);
        let target = match &object.spec {
            _ if shown == Some(Propagation::Orphan) => return Ok(false),
            Ok(spec) => Target::read(&self.shared, object, spec).await?.secret,
            Err(_) => api.get(&SECRETS, &object.target()).await?,
        };

        let is_owner = object.creation().is_none_or(|it| it == CreationPolicy::Owner);
        if let Some(target) = target {
            // A merged target can be deleted with another owner. A reference to `object` from an earlier policy
            // does not count, because it is about to be removed.
            let is_lasting_owner = |uid: &str| is_owner || uid != object.uid;
            return Ok(target.metadata.owner_references.iter().flatten().any(|it| is_lasting_owner(&it.uid)));
        }
        if !is_owner || shown.is_some() {
            return Ok(is_owner);
        }

        // The target is gone already. The garbage collector precedes the operator only in a foreground deletion. If
        // the propagation is unknown, assume that, because it keeps the password.
        let recalled = Propagation::recall(api, &EXTERNAL_SECRETS, &object.reference()).await?;
        Ok(recalled.is_none_or(|it| it == Propagation::Foreground))
    }
}
