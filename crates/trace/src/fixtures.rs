//! Objects that the tests of several modules need.

use coffer_inventory::input::InputKind;
use coffer_inventory::secret::Subject;
use coffer_runtime::api::ObjectKey;

/// The Secret `ns/db`, which does not exist.
pub(crate) fn absent_secret() -> Subject {
    Subject {
        kind: InputKind::Secret,
        key: ObjectKey::new("ns", "db"),
        secret: None,
        earlier: Vec::new(),
        timeline: None,
        unreadable: false,
        is_cut_short: false,
    }
}
