//! Works out for the plan what a push and a deletion of one PushSecret would do. It writes nothing.

use std::sync::Arc;

use coffer_providers::contract::Leftover;
use coffer_runtime::informer::Informer;
use tokio_util::sync::CancellationToken;

use super::act::by_secret;
use super::decide::{Step, decide};
use super::deletion::{Reason, Removal};
use super::import::import;
use super::observe::Observer;
use super::observed::{Content, Observed, Occasion, Target, Value, WayBack};
use super::orphaning;
use super::planned::{Action, Effect, PushEntry};
use super::stores::Stores;
use crate::api::object::kept;
use crate::context::view::View;
use crate::push_record::error::{Error, Refusal};
use crate::push_record::ledger::Receipt;
use crate::push_record::object::{PUSH_SECRETS, PushSecret};

pub(crate) async fn rehearse(
    view: &View,
    cache: &Informer<PushSecret>,
    object: &Arc<PushSecret>,
) -> PushEntry {
    let meta = &object.meta;
    let stop = CancellationToken::new();
    let rehearsal = async {
        let object = import(view, object.clone()).await;
        let observer = || Observer::new(Stores::select(view, object.clone(), &stop), cache, None);
        let push = if meta.is_deleting() { Vec::new() } else { push(observer()).await };
        PushEntry {
            namespace: meta.namespace.clone(),
            name: meta.name.clone(),
            push,
            deletion: deletion(observer()).await,
        }
    };
    view.resolver.pool.budget(&meta.namespace).scope(Box::pin(rehearsal)).await
}

/// The effects that the next push would have.
async fn push(mut observer: Observer<'_>) -> Vec<Effect> {
    let observed = match observer.push().await {
        Ok(Some(observed)) => observed,
        Ok(None) => {
            let detail = "no store or generator of this operator's class is involved";
            return vec![effect(Action::Skip, None, detail)];
        }
        Err(error) => return vec![failure(None, &error)],
    };

    let mut effects = effects(&mut observer, &observed).await;
    if observer.values.state == Value::Upcoming
        && observed.object.spec.as_ref().is_ok_and(|it| !it.data_to.is_empty())
    {
        let detail = "the keys of dataTo are known only when the generator runs";
        effects.push(effect(Action::Unknown, None, detail));
    }
    if observed.object.has_failed()
        && !effects.iter().any(|it| matches!(it.action, Action::Blocked | Action::Unknown))
    {
        let detail = "its last push failed, and only a write shows whether the cause remains";
        effects.push(effect(Action::Unknown, None, detail));
    }
    effects
}

/// The effects that deleting the PushSecret now would have.
async fn deletion(mut observer: Observer<'_>) -> Vec<Effect> {
    let object = observer.stores.object.clone();
    let for_all = |action, detail: &str| {
        Vec::from_iter(object.ledger.receipts().map(|it| effect(action, Some(it), detail)))
    };
    if orphaning::is_orphaning(&object.meta) {
        return for_all(Action::Leave, "it is deleted with --cascade=orphan");
    }
    let mut effects = match observer.deletion(false).await {
        Ok(observed) => effects(&mut observer, &observed).await,
        Err(error) => return for_all(Action::Unknown, &error.to_string()),
    };
    let action = if object.deletes() { Action::Unknown } else { Action::Leave };
    let others = object.ledger.receipts().filter(|it| observer.stores.is_other_class(it));
    effects.extend(others.map(|it| effect(action, Some(it), "its store has another class")));
    effects
}

/// Describes for `coffer operator plan` what the operator would do about `observed`: the writes, the errors and the
/// removals, in that order.
async fn effects(observer: &mut Observer<'_>, observed: &Observed) -> Vec<Effect> {
    let decision = decide(observed);
    let mut effects = Vec::from_iter(decision.steps.iter().map(|(target, step)| step_effect(target, step)));
    // That a `dataTo` rule matches no key is not certain while the generator has yet to run.
    let is_certain = |error: &&Error| {
        observer.values.state != Value::Upcoming || !matches!(error, Error::Refused(Refusal::NoKey(_)))
    };
    effects.extend(decision.errors.iter().filter(is_certain).map(|error| failure(None, error)));

    // Describe the unwanted addresses whose values stay, and collect those to delete.
    let first_removal = effects.len();
    let mut deletions = Vec::new();
    for (receipt, removal) in &decision.removals {
        let leave = |detail: &str| effect(Action::Leave, Some(receipt), detail);
        match removal {
            Err(error) => effects.push(failure(Some(receipt), error)),
            Ok(Removal::Delete(proof)) => deletions.push(proof),
            Ok(Removal::Retain) if observed.occasion != Occasion::Push => {
                effects.push(leave("deletionPolicy is None"))
            }
            Ok(Removal::Forget | Removal::Retain) => {}
            Ok(Removal::Leave(Reason::Changed))
                if may_have_pushed(observer.stores.view, &observed.object).await =>
            {
                let detail = "it has changed, and a running operator may have written it";
                effects.push(effect(Action::Unknown, Some(receipt), detail));
            }
            Ok(Removal::Leave(why) | Removal::Postpone(why) | Removal::HandOver(_, why)) => {
                effects.push(leave(&why.to_string()))
            }
        }
    }

    // Describe the deletions for each remote secret. Its properties stay together if the store would keep the last of
    // them to save the earlier versions. Finally, sort all removals by address.
    for deletions in by_secret(deletions) {
        let must_stay =
            async { observer.stores.open(deletions[0].store()).await?.keeps_last_of(&deletions).await }.await;
        effects.extend(deletions.iter().map(|proof| match (&must_stay, Some(&proof.unwanted().receipt)) {
            (Err(error), receipt) => failure(receipt, error),
            (Ok(true), receipt) => effect(Action::Leave, receipt, &Leftover::Irrecoverable.to_string()),
            (_, receipt) if proof.unwanted().keeps_history => {
                effect(Action::Delete, receipt, "unless that would destroy earlier versions")
            }
            (_, receipt) => effect(Action::Delete, receipt, ""),
        }));
    }
    effects[first_removal..].sort_by_cached_key(|it| it.address.clone().map(|at| (at.object.clone(), at)));
    effects
}

/// Whether the receipts of `object` may be older than its values, which makes those look like someone else's.
async fn may_have_pushed(view: &View, object: &PushSecret) -> bool {
    let found = view.look_up(&PUSH_SECRETS, &object.meta.key()).await.ok().flatten();
    let is_due = object.has_failed() || object.next_push(view.clock.now()).is_some_and(|it| it.is_zero());
    is_due && !object.seeds() && !object.meta.is_deleting()
        || found
            .and_then(|it| kept(&it.into_json(), PushSecret::parse))
            .is_none_or(|now| now.object.status.synced_push_secrets != object.status.synced_push_secrets)
}

fn step_effect(target: &Target, step: &Step) -> Effect {
    let (action, detail) = match step {
        Step::Fail(error) => return failure(Some(&target.next), error),
        Step::Withhold => (Action::Blocked, "another property of this remote secret fails"),
        Step::Skip(_) if target.has(Content::Equal) => (Action::Skip, "it has the same value"),
        Step::Skip(_) if target.has(Content::Sent) => (Action::Skip, "the same value was sent before"),
        Step::Skip(_) => (Action::Skip, "it exists"),
        Step::Write { .. } if target.has(Content::Absent) => (Action::Create, ""),
        Step::Write { .. } if target.has(Content::Equal) => (Action::Overwrite, "with the same value"),
        Step::Write { keep: Some(WayBack::Version), .. } => {
            (Action::Overwrite, "the store keeps the present value as a version")
        }
        Step::Write { keep: Some(WayBack::Copy), .. } if target.has(Content::Unproven) => {
            (Action::Overwrite, "after copying the value to a Secret, if somebody has edited it")
        }
        Step::Write { keep: Some(WayBack::Copy), .. } => {
            (Action::Overwrite, "after copying the present value to a Secret")
        }
        Step::Write { keep: Some(WayBack::CopyIfOwn), .. } => {
            (Action::Overwrite, "without a copy, unless it has pushed the present value")
        }
        Step::Write { keep: None, .. } => (Action::Overwrite, ""),
    };
    let may_copy = matches!(step, Step::Write { keep: Some(WayBack::Copy | WayBack::CopyIfOwn), .. })
        && !target.has(Content::Equal)
        && !target.has(Content::Absent);
    Effect { may_copy, ..effect(action, Some(&target.next), detail) }
}

fn failure(receipt: Option<&Receipt>, error: &Error) -> Effect {
    let action = if matches!(error, Error::Refused(_)) { Action::Blocked } else { Action::Unknown };
    effect(action, receipt, &error.to_string())
}

fn effect(action: Action, receipt: Option<&Receipt>, detail: &str) -> Effect {
    let (store, entry) = receipt.map(|it| (it.store.clone(), it.entry.id())).unwrap_or_default();
    let address = receipt.and_then(|it| Some(it.location.as_ref()?.address.clone()));
    Effect { action, store, entry, address, detail: detail.to_owned(), may_copy: false }
}
