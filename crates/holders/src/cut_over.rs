//! The search that precedes a change after which a password stops working at once.

use std::sync::Arc;

use coffer_operator::holders::CutOver;
use coffer_runtime::api::SECRETS;
use coffer_trace::{CopiedValue, Finding, Outlook, Part, Trace, ValueSearch};
use coffer_types::terminal::printable;

use crate::{Tracer, findings, searching};

/// Describes a holder of the password that would not get a new one: a pod that cannot be restarted now, a copy that
/// nothing updates, or an object whose controller may have read it.
pub(crate) async fn obstacle(tracer: &Tracer, cut_over: &CutOver) -> Option<String> {
    let CutOver { secret, keys, password, rereads_files } = cut_over;
    let mut options = searching(tracer.options_in(&secret.namespace), &secret.name, *rereads_files);
    let restarts = options.for_restarts();
    if let Some(why) =
        coffer_restart::obstacle_to_cut_over(&tracer.client, &restarts, (secret, keys), *rereads_files).await
    {
        return Some(printable(&why));
    }

    options.value_search = Some(Arc::new(ValueSearch::new(Vec::new()).ending(vec![password.clone()])));
    let trace = match tracer.passes.trace(secret.clone(), options).await {
        Ok(trace) => trace,
        Err(error) => return Some(format!("its holders are unknown: {}", error.message)),
    };
    if trace.hidden_copies.values().any(|it| *it == CopiedValue::Old) {
        return Some(format!(
            "another namespace has a copy of it; an administrator finds that with: coffer trace -n {} secret/{} --wait",
            secret.namespace, secret.name
        ));
    }
    findings::holds(&trace).find_map(|finding| describe(finding, &trace))
}

/// Describes `finding` if it would outlast the change. The search has taken the password for an old value.
fn describe(finding: &Finding, trace: &Trace) -> Option<String> {
    let Some(copy) = finding.copy() else {
        let lasts = finding.waiver.is_some()
            || finding.part == Part::Elsewhere && finding.outlook == Outlook::NeedsPerson;
        return lasts.then(|| findings::with_advice(finding, trace));
    };

    let object = &copy.object;
    let is_own = object.kind == SECRETS.kind
        && object.name == trace.name
        && object.namespace.as_ref() == Some(&trace.namespace);

    (copy.lacks_value && !is_own && !copy.is_declared).then(|| {
        let name = crate::names::name(object, &trace.namespace);
        format!(
            "{name} has a copy that nothing updates. Make it read the Secret, or remove the password from it"
        )
    })
}
