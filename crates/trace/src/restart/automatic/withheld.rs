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

/// The objects with a hold, unless the watch has seen the correction. It remembers for longer than the history.
pub(super) fn inputs(ledger: &Ledger, namespace: &str, members: &[Member<'_>]) -> BTreeSet<Input> {
    let is_corrected = |input: &Input, hold: &Hold| {
        let key = (namespace.to_owned(), input.clone());
        let mut failures = hold.before.iter().map(|it| it.0).chain([hold.started]);
        failures.all(|time| {
            hold.keys.iter().chain(hold.twins.keys()).all(|name| ledger.has_replaced(&key, name, time))
        })
    };
    let holds = members.iter().flat_map(|it| &it.holds);
    holds.filter(|(input, hold)| !is_corrected(input, hold)).map(|(input, _)| input.clone()).collect()
}

/// Blocks the members that would get such a value. It sends no request unless a stale one uses a `withheld` object.
pub(super) async fn hold(
    client: &Client,
    options: &Options,
    (namespace, withheld): (&str, &BTreeSet<Input>),
    members: &mut [Member<'_>],
) -> Result<(), ApiError> {
    let is_concerned =
        |it: &Member<'_>| !it.stale.is_empty() && withheld.iter().any(|input| it.has_use_of(input));
    let Some(probation) = members.iter().find(|it| is_concerned(it)).map(|it| it.probation) else {
        return Ok(());
    };
    let request = Request { namespace: namespace.to_owned(), probation, ..Request::default() };
    let failures = command::failures(client, &request, options).await?;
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
