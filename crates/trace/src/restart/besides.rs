//! The untried keys that a restart would deliver besides the changes that it is for.

use std::collections::BTreeSet;

use coffer_runtime::api::ObjectKey;
use kube::{Client, Error};

use super::member::Member;
use super::progress;
use crate::InputKind;
use crate::secret::{self, Secret, Timeline};

/// Sets [`Member::besides`] where that can decide who goes first. An object that cannot be read for good is left out,
/// because that prevents the restart anyway.
pub(super) async fn fill(client: &Client, members: &mut [Member<'_>]) -> Result<(), Error> {
    let inputs = |member: &Member<'_>| {
        let all = member.controller.uses.iter().flatten().map(|it| it.input());
        let namespace = member.controller.key().namespace;
        Vec::from_iter(all.filter(|it| InputKind::ALL.contains(&it.kind)).map(|it| (namespace.clone(), it)))
    };
    let trying = members.iter().filter(|it| it.live().any(|pod| it.reservation(pod).is_some()));
    let (tried, mut wanted) = (BTreeSet::from_iter(trying.flat_map(inputs)), BTreeSet::new());
    for member in members.iter().filter(|it| !it.stale.is_empty()) {
        let others = inputs(member).into_iter().filter(|it| member.change(&it.1).is_none());
        wanted.extend(others.filter(|it| progress::risks_downtime(member) || tried.contains(it)));
    }
    for (namespace, input) in wanted {
        let object = match Secret::get(client, input.kind, &ObjectKey::new(&namespace, &input.name)).await {
            Ok(Some(object)) => object,
            Err(error) if secret::is_transient(&error) => return Err(error),
            _ => continue,
        };
        for (key, time) in Timeline::new(&object, &[]).changes() {
            let takes = |it: &Member<'_>| {
                it.controller.object.namespace.as_ref() == Some(&namespace)
                    && it.has_use_of(&input)
                    && it.asks_for(&input, key)
            };
            let users = || members.iter().filter(|it| takes(it));
            let lacks = |it: &Member<'_>| {
                !it.stale.is_empty() && it.live().any(|pod| it.last_read(pod, &input) < time)
            };
            if users().any(lacks) && !users().any(|it| it.works_since(&input, key, time)) {
                for member in members.iter_mut().filter(|it| takes(it)) {
                    member.besides.entry(input.clone()).or_default().insert(key.clone(), time);
                }
            }
        }
    }
    Ok(())
}
