//! The inputs of which a restart may have delivered a predecessor from a node's cache. Pure.
//!
//! The new pods are younger than the object, so nothing else shows that doubt afterwards, and the cache can hide later
//! values too. It has its own annotation, because it outlasts the rollout and a person may remove it.

use std::collections::BTreeSet;

use coffer_inventory::consumers::Holder;
use coffer_inventory::input::Input;
use coffer_inventory::pod::uses::UseKind;
use coffer_inventory::verdict::{Evidence, State};
use coffer_inventory::workload::unverified::ANNOTATION;
use serde_json::{Value as Json, json};

use crate::member::Member;

/// The patch for the workload's annotation `coffer.dev/unverified`, which lists the Secrets and ConfigMaps of which its
/// pods may have earlier values from a node's cache. It adds `added`, and is empty if nothing changes.
pub(crate) fn patch(member: &Member<'_>, added: &BTreeSet<Input>) -> Json {
    let inputs = &member.unverified | added;
    if inputs == member.controller.unverified {
        return json!({});
    }
    let text = Vec::from_iter(inputs.iter().map(Input::to_string)).join(",");
    json!({"metadata": {"annotations": {ANNOTATION: (!text.is_empty()).then_some(text)}}})
}

/// The Secrets and ConfigMaps of which the workload's pods may still have earlier values from a node's cache. One is
/// dropped once it is unused, or an exec or a node's report has shown its present values in all pods.
pub(crate) fn remaining(member: &Member<'_>, holders: &[Holder<'_>]) -> BTreeSet<Input> {
    let is_verified = |input: &Input| {
        let own = holders.iter().filter(|it| {
            it.input == *input
                && it.kind != UseKind::PullCredential
                && it.pod.workload == member.controller.object
                && !(it.pod.finished || it.pod.terminating)
        });
        let own = Vec::from_iter(own);
        let wanted = member.controller.wanted.max(1);
        wanted <= BTreeSet::from_iter(own.iter().map(|it| it.pod.name.as_str())).len()
            && own.iter().all(|Holder { consumer, .. }| {
                consumer.state == State::Current
                    && matches!(consumer.evidence, Evidence::Exec | Evidence::NodeReport)
            })
    };
    member.unverified.iter().filter(|it| member.has_use_of(it) && !is_verified(it)).cloned().collect()
}

/// The message for a workload that was restarted, but whose new pods may have earlier values of `input` from a node's
/// cache.
pub(crate) fn describe(input: &Input) -> String {
    format!(
        "it was restarted, but {input} was created again, and new pods can get the earlier values if it was immutable \
         before; check with --verify, or in another way and then remove the annotation {ANNOTATION}"
    )
}
