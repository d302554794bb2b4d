//! The search that precedes a change after which a password stops working at once.

use std::sync::Arc;

use coffer_model::HolderName;
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_types::SecretBytes;
use coffer_types::terminal::printable;

use super::{Holder, HolderSearch, findings, searching};
use crate::evaluate::facts::Trace;
use crate::output::finding::{Finding, Part};
use crate::output::standing::Outlook;
use crate::search::copies::values::ValueSearch;
use crate::search::copies::values::whole::CopiedValue;

/// A planned change after which the password in a Secret stops working at once.
pub struct CutOver {
    /// The Secret.
    pub secret: ObjectKey,
    /// The keys that contain the password.
    pub keys: Vec<String>,
    /// The password that will end.
    pub password: SecretBytes,
    /// Whether a person has chosen that password, so that it may be too short for an isolated search.
    pub is_hand_made: bool,
    /// The annotation `coffer.dev/acknowledged-holders` that the Secret gets with the new password.
    pub acknowledged: String,
    /// Whether every program reads its mounted files again, as `coffer.dev/files-reread` declares.
    pub rereads_files: bool,
}

impl HolderSearch {
    /// Finds a holder of the password that would not get a new one right after `cut_over`, or else one that may not. A
    /// failed search counts as one.
    pub async fn obstacle(&self, cut_over: &CutOver) -> Option<Holder> {
        let CutOver { secret, keys, password, is_hand_made, acknowledged, rereads_files } = cut_over;
        let mut options = searching(self.options_in(&secret.namespace), &secret.name, *rereads_files);
        options.acknowledged.extend(acknowledged.split(',').filter_map(|it| it.parse().ok()));
        let restarts = options.for_restarts();
        match coffer_restart::obstacle_to_cut_over(&self.client, &restarts, (secret, keys), *rereads_files)
            .await
        {
            Ok(None) => {}
            Ok(Some(why)) => return Some(Holder::Unrestartable(printable(&why))),
            Err(why) => return Some(Holder::Unknown(printable(&why.to_string()))),
        }

        options.value_search = Some(Arc::new(ValueSearch::new(Vec::new()).ending(vec![password.clone()])));
        if let Some(isolation) = options.isolation.as_mut().filter(|_| *is_hand_made) {
            isolation.hand_made.push(password.clone());
        }
        let trace = match self.passes.trace(secret.clone(), options).await {
            Ok(trace) => trace,
            Err(error) => return Some(Holder::Unknown(error.message)),
        };
        if trace.hidden_copies.values().any(|it| *it == CopiedValue::Old) {
            return Some(Holder::HiddenUnmanagedCopy(secret.clone()));
        }
        let holders = findings::holds(&trace).filter_map(|finding| lasting_holder(finding, &trace));
        holders.min_by_key(|it| !it.prevents_cut_over())
    }
}

/// The subject of `finding`, if it would outlast the change. The search has taken the password for an old value.
fn lasting_holder(finding: &Finding, trace: &Trace) -> Option<Holder> {
    let Some(copy) = finding.copy() else {
        let lasts = finding.waiver.is_some()
            || finding.part == Part::Elsewhere && finding.outlook == Outlook::NeedsPerson;
        return lasts.then(|| findings::holder(finding, trace));
    };

    let object = &copy.object;
    let is_own = object.kind == SECRETS.kind
        && object.name == trace.name
        && object.namespace.as_ref() == Some(&trace.namespace);

    (copy.lacks_value && !is_own && !copy.is_declared)
        .then(|| Holder::UnmanagedCopy(HolderName::new(object, &trace.namespace)))
}
