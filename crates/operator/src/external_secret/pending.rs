//! Withdraws Ready while an edit waits for its store. ESO's CRD has no `observedGeneration` that could show this.

use std::time::Duration;

use coffer_model::eso::Condition;
use coffer_resolver::spec::ExternalSecret;
use coffer_types::time::rfc3339;
use futures::future::{BoxFuture, join};

use super::controller::Controller;

/// How long a refresh may take before Ready is withdrawn. An ordinary one is over by then, and so costs no further
/// request.
const PENDING_AFTER: Duration = Duration::from_secs(1);

impl Controller {
    /// Awaits `sync`, and sets Ready to Unknown if the sync of an edit takes long. In that case it also returns
    /// `object` with the new condition.
    pub(super) async fn pending<T>(
        &self,
        object: &ExternalSecret,
        mut sync: BoxFuture<'_, T>,
    ) -> (T, Option<Box<ExternalSecret>>) {
        if object.status.ready() != "True" || object.status.synced_generation() == Some(object.generation) {
            return (sync.await, None);
        }
        tokio::select! {
            biased;
            result = &mut sync => return (result, None),
            () = self.shared.clock.sleep(PENDING_AFTER) => {}
        }

        let mut waiting = Box::new(object.clone());
        let condition = (false, "SecretSyncPending", "the edited spec is being synced");
        let mut pending = Condition::new("Ready", condition, rfc3339(self.shared.clock.now()));
        "Unknown".clone_into(&mut pending.status);
        waiting.status.conditions.retain(|condition| condition.kind != "Ready");
        waiting.status.conditions.push(pending);

        let (result, written) = join(sync, Box::pin(self.write_status(object, &waiting.status))).await;
        if let Err(error) = written {
            // The write may still have happened, so the result of the sync has to replace it.
            tracing::warn!(external_secret = %object.key, %error, "cannot report that an edit is pending");
        }
        (result, Some(waiting))
    }
}
