//! The search that precedes a change after which a password stops working at once.

use std::sync::Arc;

use coffer_model::{HolderName, ObjectRef};
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_types::SecretBytes;
use coffer_types::terminal::printable;

use super::{Holder, HolderSearch, file_reads, findings, searching};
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
        let hidden = trace.hidden_copies.iter().filter(|(_, it)| **it == CopiedValue::Old).map(|(it, _)| it);
        let hidden = Vec::from_iter(hidden);
        let visible = findings::holds(&trace).filter_map(|it| unmanaged_copy(it, &trace));
        let copies = {
            let mut all = self.blocking_copies.lock();
            let known = all.entry(secret.clone()).or_default();
            known.extend(visible.chain(hidden.iter().copied()).cloned());
            known.clone()
        };

        if !hidden.is_empty() {
            return Some(Holder::HiddenUnmanagedCopy(secret.clone()));
        }
        let holders = findings::holds(&trace).filter_map(|finding| lasting_holder(finding, &trace));
        if let Some(holder) = holders.min_by_key(|it| !it.prevents_cut_over()) {
            return Some(holder);
        }
        for copy in &copies {
            if let Some(holder) = self.pod_of_former_copy(secret, copy, file_reads(*rereads_files)).await {
                return Some(holder);
            }
        }
        self.blocking_copies.lock().remove(secret);
        None
    }
}

/// The subject of `finding`, if it would outlast the change. The search has taken the password for an old value.
fn lasting_holder(finding: &Finding, trace: &Trace) -> Option<Holder> {
    if finding.copy().is_some() {
        return unmanaged_copy(finding, trace)
            .map(|it| Holder::UnmanagedCopy(HolderName::new(it, &trace.namespace)));
    }
    let lasts = finding.waiver.is_some()
        || finding.part == Part::Elsewhere && finding.outlook == Outlook::NeedsPerson;
    lasts.then(|| findings::holder(finding, trace))
}

/// The subject of `finding`, if that is a copy of the password which nothing updates.
fn unmanaged_copy<'a>(finding: &'a Finding, trace: &Trace) -> Option<&'a ObjectRef> {
    let copy = finding.copy()?;
    let is_own = copy.object == ObjectRef::new(SECRETS.kind, &trace.namespace, &trace.name);
    (copy.lacks_value && !is_own && !copy.is_declared).then_some(&copy.object)
}
