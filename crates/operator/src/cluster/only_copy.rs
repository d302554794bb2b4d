//! Whether removing a child would destroy a generated value that nothing was going to replace. Pure.
//!
//! A namespace can leave a selector by accident, and a deleted Secret leaves no copy.
//!
//! A child has the only copy if it is an `Owner` or a PushSecret with `Delete`, and no interval replaces its generated
//! values. An interval of 720h or more counts as none for a password, unless a renamed child with the same target, or
//! another parent's child, takes that password over. An ExternalSecret with an invalid spec counts as having the only
//! copy.

use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};

use crate::context::schedule::RARE_INTERVAL;
use crate::generated::{Class, writer};

pub(crate) fn makes_passwords(kind: &str) -> bool {
    Class::of(kind, false) == Class::Password
}

pub(super) fn rarely_generates(spec: &Spec) -> bool {
    RARE_INTERVAL <= spec.interval && spec.generators().any(|(_, it)| makes_passwords(&it.kind))
}

/// Whether `child` owns values that are generated only once. `has_record` counts even if the spec has no generator,
/// because the record outlasts an edit that caused no refresh.
pub(super) fn generates_once(child: &ExternalSecret, has_record: bool) -> bool {
    // An invalid spec does not show what it has written.
    let Ok(spec) = child.spec.as_deref() else { return !child.status.synced.is_empty() };
    spec.target.creation == CreationPolicy::Owner
        && writer::interval(spec).is_none()
        && (has_record || writer::generates(spec))
}
