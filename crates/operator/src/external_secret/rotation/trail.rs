//! The history, the events and the log lines of a rotation.

use coffer_model::annotations::history::{Entry, Trigger};
use coffer_model::annotations::login::CHECK;
use coffer_model::annotations::rotation::{Rotation, Stage};
use coffer_runtime::api::ObjectKey;
use coffer_runtime::events::Severity;

use super::{Case, history};

impl Case<'_> {
    /// Call it before anything can end the task that has made the restarts.
    pub(super) fn count_restarts(&self, record: &mut Rotation) {
        let number = record.current().map(|it| it.number);
        let uids = self.controller.remember(self.object, |memory| {
            let visit = memory.visit.as_ref().filter(|it| Some(it.subject.0) == number)?;
            Some(visit.restarted.lock().clone())
        });
        history::count_restarts(record, uids.unwrap_or_default());
    }

    pub(super) fn update_history(&self, before: &Rotation, record: &mut Rotation) {
        let mut replaced = before.current().into_iter().flat_map(|it| &it.states);
        let trigger = match replaced.any(|name| self.emergency().contains(name.as_str())) {
            true => Trigger::Emergency,
            false => self.controller.remember(self.object, |memory| memory.trigger),
        };
        history::update(before, record, trigger, self.controller.shared.clock.now());
    }

    /// Call it once `after` is stored, so that nothing is said twice.
    pub(super) fn announce(&self, before: &Rotation, after: &Rotation) {
        let Self { controller, object, .. } = *self;
        controller.remember(object, |memory| memory.trigger = Trigger::Unknown);
        if after.stuck && !before.stuck {
            controller.event(object, Severity::Warning, "RotationStuck", &after.obstacle);
        }
        let Some((current, entry)) = after.current().zip(after.history.last()) else { return };
        let Entry { generation, trigger, restarts, outcome, .. } = *entry;
        let ObjectKey { namespace, name } = &object.key;

        if before.current().is_none_or(|it| it.number != generation) {
            let state = current.states.join(",");
            tracing::info!(
                namespace,
                name,
                secret = after.target,
                generation,
                ?trigger,
                state,
                "credential delivered"
            );
            if !current.states.is_empty() && !current.logged_in && current.restores.is_none() {
                let text = format!(
                    "no login check has tested generation {generation}, so only the readiness of pods protects a rotation. \
                     The annotation {CHECK} adds one"
                );
                controller.event(object, Severity::Warning, "CredentialUntested", text);
            }
        }

        if after.stage == Stage::Finished
            && !matches!(before.stage, Stage::Issuing | Stage::Finished)
            && 1 < generation
        {
            tracing::info!(namespace, name, generation, restarts, ?outcome, "rotation finished");
            let gap = if after.isolated { "; not checked: hand-made copies in other namespaces" } else { "" };
            let text = format!("nobody holds a value from before generation {generation}{gap}");
            controller.event(object, Severity::Normal, "RotationFinished", text);
        }
    }
}
