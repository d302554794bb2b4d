//! The Rotation objects, which show each companion's record. Nothing in the operator reads them.

use std::time::Duration;

use coffer_model::annotations::login::DELAYED;
use coffer_model::annotations::rotation::{self, ROTATE, Rotation};
use coffer_model::eso::Condition;
use coffer_model::rotation_status::{GROUP, Owner, Status, VERSION};
use coffer_resolver::spec::{ExternalSecret, RefreshPolicy};
use coffer_runtime::api::Resource;
use coffer_types::time::Timestamp;

/// Each has the name of its ExternalSecret.
pub const ROTATIONS: Resource = Resource::namespaced(GROUP, VERSION, "rotations", "Rotation");

/// A refresh that fails or is held for this long needs a person.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// The status of an ExternalSecret with this `record`, without leftovers.
pub fn of(object: &ExternalSecret, record: &Rotation, now: Timestamp) -> Status {
    let follows_edits =
        object.spec.as_deref().is_ok_and(|it| it.is_periodic() || it.refresh == RefreshPolicy::OnChange);
    let is_edited = follows_edits && object.status.synced != object.current();

    let mut owner = Owner::default();
    owner.namespace = &object.key.namespace;
    owner.name = &object.key.name;
    owner.target = object.target().name;
    owner.ready = Condition::ready(&object.status.conditions);
    let failed = owner.ready.filter(|it| !it.holds()).and_then(|it| it.last_transition_time.parse().ok());
    owner.has_lasting_failure =
        failed.is_some_and(|since| PATIENCE <= crate::context::schedule::span(since, now));
    owner.is_paused = rotation::is_paused(&object.annotations);
    owner.is_pending = is_edited
        || record.synced != object.status.synced
        || object.annotations.contains_key(ROTATE)
        || owner.ready.is_some_and(|it| it.reason == DELAYED);
    Status::new(&owner, record)
}
