//! Keeps an automatic restart from delivering a value that a command has withheld. The controller may never have seen
//! that change, so it judges the failure as the next command would.

use std::collections::BTreeSet;

use coffer_runtime::api::ApiError;
use kube::Client;

use super::ledger::Ledger;
use crate::restart::command::{self, Request};
use crate::restart::member::Member;
use crate::restart::plan;
use crate::restart::record::Hold;
use crate::{Input, Options};

/// The failures, by object and time, whose values the watch has seen replaced. It remembers for longer than the history.
pub(super) fn corrected(ledger: &Ledger, namespace: &str, members: &[Member<'_>]) -> BTreeSet<(Input, i64)> {
    let is_corrected = |input: &Input, hold: &Hold, time: i64| {
        let key = (namespace.to_owned(), input.clone());
        hold.keys.iter().chain(hold.twins.keys()).all(|name| ledger.has_replaced(&key, name, time))
    };
    let (mut corrected, mut doubted) = (BTreeSet::new(), BTreeSet::new());
    for (input, hold) in members.iter().flat_map(|it| &it.holds) {
        for time in hold.before.iter().map(|it| it.0).chain([hold.started]) {
            if is_corrected(input, hold, time) { &mut corrected } else { &mut doubted }
                .insert((input.clone(), time));
        }
    }
    &corrected - &doubted
}

/// Blocks the members that would get such a value. It sends no request unless a stale one uses a withheld object.
pub(super) async fn hold(
    client: &Client,
    options: &Options,
    namespace: &str,
    corrected: BTreeSet<(Input, i64)>,
    members: &mut [Member<'_>],
) -> Result<(), ApiError> {
    let withheld = BTreeSet::from_iter(members.iter().flat_map(|it| it.holds.keys().cloned()));
    let is_concerned =
        |it: &Member<'_>| !it.stale.is_empty() && withheld.iter().any(|input| it.has_use_of(input));
    let Some(probation) = members.iter().find(|it| is_concerned(it)).map(|it| it.probation) else {
        return Ok(());
    };
    let request = Request { namespace: namespace.to_owned(), probation, ..Request::default() };
    let failures = command::failures(client, &request, options, corrected).await?;
    let failures =
        failures.ok_or_else(|| ApiError::unreachable("cannot list the workloads that a failure concerns"))?;
    let options = Options { files_read_once: true, ..options.clone() };
    for member in members {
        let controller = member.controller;
        // The history that has shown a correction is soon gone.
        member.holds.retain(|input, _| !failures.void.contains(&(controller.object.clone(), input.clone())));
        // The workload that has failed may try again.
        let mut own = failures.blocked.get(&controller.object).into_iter().flatten();
        let block = own.find(|(input, by)| withheld.contains(input) && *by != controller.name(false));
        if let Some((input, by)) = block.filter(|_| member.suspect.is_none()) {
            let command = plan::command(&options, namespace, &[input.clone()].into(), &[]);
            member.remedy = format!("; correct the value, or add --exclude {by}, and run: {command}");
            member.suspect = Some((input.clone(), by.clone()));
        }
    }
    Ok(())
}
