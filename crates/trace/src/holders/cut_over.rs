//! The search that precedes a change after which a password stops working at once.

use std::sync::Arc;

use coffer_runtime::api::SECRETS;
use coffer_types::terminal::printable;

use super::CutOver;
use super::{HolderSearch, findings, searching};
use crate::evaluate::facts::Trace;
use crate::output::finding::{Finding, Part};
use crate::output::standing::Outlook;
use crate::search::copies::values::ValueSearch;
use crate::search::copies::values::whole::CopiedValue;

/// Why a password cannot end now.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// A pod cannot be restarted now, or nothing updates a copy.
    Holder(String),
    /// A list has failed, or the controller of an object may have read the password. A caller with other permissions
    /// or acknowledgements may not meet this.
    Doubt(String),
}

impl HolderSearch {
    /// Finds a holder of the password that would not get a new one, or else a doubt about one.
    pub async fn obstacle(&self, cut_over: &CutOver) -> Option<Obstacle> {
        let CutOver { secret, keys, password, may_be_hidden, rereads_files } = cut_over;
        let mut options = searching(self.options_in(&secret.namespace), &secret.name, *rereads_files);
        let restarts = options.for_restarts();
        match coffer_restart::obstacle_to_cut_over(&self.client, &restarts, (secret, keys), *rereads_files)
            .await
        {
            Ok(None) => {}
            Ok(Some(why)) => return Some(Obstacle::Holder(printable(&why))),
            Err(why) => return Some(Obstacle::Doubt(printable(&format!("its pods are unknown: {why}")))),
        }

        options.value_search = Some(Arc::new(ValueSearch::new(Vec::new()).ending(vec![password.clone()])));
        if let Some(isolation) = options.isolation.as_mut().filter(|_| *may_be_hidden) {
            isolation.hand_made.push(password.clone());
        }
        let trace = match self.passes.trace(secret.clone(), options).await {
            Ok(trace) => trace,
            Err(error) => {
                return Some(Obstacle::Doubt(format!("its holders are unknown: {}", error.message)));
            }
        };
        if trace.hidden_copies.values().any(|it| *it == CopiedValue::Old) {
            return Some(Obstacle::Holder(format!(
                "another namespace has a copy of it; an administrator finds that with: coffer trace -n {} secret/{} --wait",
                secret.namespace, secret.name
            )));
        }
        findings::holds(&trace).filter_map(|finding| describe(finding, &trace)).min()
    }
}

/// Describes `finding` if it would outlast the change. The search has taken the password for an old value.
fn describe(finding: &Finding, trace: &Trace) -> Option<Obstacle> {
    let Some(copy) = finding.copy() else {
        let lasts = finding.waiver.is_some()
            || finding.part == Part::Elsewhere && finding.outlook == Outlook::NeedsPerson;
        return lasts.then(|| Obstacle::Doubt(findings::with_advice(finding, trace)));
    };

    let object = &copy.object;
    let is_own = object.kind == SECRETS.kind
        && object.name == trace.name
        && object.namespace.as_ref() == Some(&trace.namespace);

    (copy.lacks_value && !is_own && !copy.is_declared).then(|| {
        let name = super::names::name(object, &trace.namespace);
        Obstacle::Holder(format!(
            "{name} has a copy that nothing updates. Make it read the Secret, or remove the password from it"
        ))
    })
}
