//! Keeps an automatic restart from delivering a value that a command has withheld. The controller may never have seen
//! that change, so it judges the failure as the next command would.

use std::collections::BTreeSet;

use coffer_runtime::api::ApiError;
use kube::Client;

use crate::Options;
use crate::restart::command::{self, Block, Request};
use crate::restart::member::Member;

/// Blocks the members that would get such a value. It sends no request unless a stale one uses a withheld object.
pub(super) async fn hold(
    client: &Client,
    options: &Options,
    namespace: &str,
    members: &mut [Member<'_>],
) -> Result<(), ApiError> {
    let withheld = BTreeSet::from_iter(members.iter().flat_map(|it| it.holds.keys().cloned()));
    let is_concerned = |it: &&mut Member<'_>| {
        !it.stale.is_empty() && it.suspect.is_none() && withheld.iter().any(|input| it.has_use_of(input))
    };
    let concerned = Vec::from_iter(members.iter_mut().filter(is_concerned));
    let Some(probation) = concerned.first().map(|it| it.probation) else { return Ok(()) };
    let request = Request { namespace: namespace.to_owned(), probation, ..Request::default() };
    let blocks = command::blocks(client, &request, options).await?;
    let blocks =
        blocks.ok_or_else(|| ApiError::unreachable("cannot list the workloads that a failure concerns"))?;
    for member in concerned {
        let mut own = blocks.get(&member.controller.object).into_iter().flatten();
        if let Some(Block { input, by, .. }) =
            own.find(|it| withheld.contains(&it.input) && applies(it, member))
        {
            member.remedy = format!("; correct it and run coffer restart {input}, or add --exclude {by}");
            member.suspect = Some((input.clone(), by.clone()));
        }
    }
    Ok(())
}

/// The workload that has failed may try again, and a later change that the controller has seen takes its own course.
fn applies(block: &Block, member: &Member<'_>) -> bool {
    let change = member.changes.get(&block.input);
    block.by != member.controller.name(false)
        && !change.is_some_and(|it| block.started <= it.changed && block.keys.is_subset(&it.keys))
}
