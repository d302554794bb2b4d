//! The rehearsal of one ExternalSecret, with the controller's own decisions.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use async_trait::async_trait;
use coffer_model::annotations::login::EXPIRED;
use coffer_model::annotations::rotation::Undone;
use coffer_model::eso::store::StoreKey;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_providers::contract::{Scope, SecretMap};
use coffer_resolver::fetch::Generate;
use coffer_resolver::render::check_syntax;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, RefreshPolicy, Spec};
use coffer_resolver::stores::{Freshness, WINDOW};
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_template::Meter;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio::sync::OnceCell;

use super::{Entry, Verdict, difference};
use crate::context::view::View;
use crate::credential::ledger::companion;
use crate::credential::settings;
use crate::external_secret::decide::{Action, Decision, decide};
use crate::external_secret::machine::{self, Ending, Snapshot, Why};
use crate::external_secret::observe::{self, Observed, Target};
use crate::external_secret::produce::{self, Product};
use crate::external_secret::refusal::{Hold, Refusal, named};
use crate::external_secret::{generic, restored, target};
use crate::generated::{NextGeneration, probe, writer};
use crate::generator::{self, Generators, Unresolved};

const NOT_MANAGED: &str = "this operator would ignore it; see --controller-class, --namespace and --enable-cluster-store-reconciler";

const MIXED: &str = "the store's values are rendered together with a generator's, which a plan does not run. Those keys get a store's new value only with a new generated one; coffer refresh requests that";

const OPAQUE: &str = "a generated value is known only in its rendered form, so an edit of its template needs a new one; coffer.dev/adopt allows that";

/// The result of a rehearsal. An early result travels as the `Err` of a step, so that `?` ends the rehearsal.
#[derive(Clone)]
struct Finding {
    verdict: Verdict,
    keys: BTreeSet<String>,
    detail: String,
}

fn finding(verdict: Verdict, detail: impl ToString) -> Finding {
    Finding { verdict, keys: BTreeSet::new(), detail: detail.to_string() }
}

fn unknown(why: impl ToString) -> Finding {
    finding(Verdict::Unknown, why)
}

fn unsupported(why: impl ToString) -> Finding {
    finding(Verdict::Unsupported, why)
}

type StoreCheck = Arc<OnceCell<Result<(), Finding>>>;

/// Rehearses ExternalSecrets, and checks each of their stores only once.
pub(super) struct Rehearsal<'a> {
    view: &'a View,
    validate_stores: bool,
    stores: Mutex<HashMap<StoreKey, StoreCheck>>,
}

impl<'a> Rehearsal<'a> {
    pub(super) fn new(view: &'a View, validate_stores: bool) -> Self {
        Self { view, validate_stores, stores: Mutex::default() }
    }

    pub(super) async fn entry(&self, object: &ExternalSecret) -> Entry {
        let found = async {
            let random = self.view.resolver.with_random_texts(object).await;
            Box::pin(self.evaluate(random.as_ref().unwrap_or(object))).await
        };
        let found = self.view.resolver.pool.budget(&object.key.namespace).scope(found).await;
        let Finding { verdict, keys, detail } = found.unwrap_or_else(|finding| finding);
        Entry {
            namespace: object.key.namespace.clone(),
            name: object.key.name.clone(),
            target: object.target().name,
            verdict,
            keys: keys.into_iter().collect(),
            detail,
        }
    }

    /// Checks that `object` is supported, reads its target, and rehearses its next refresh.
    async fn evaluate(&self, object: &ExternalSecret) -> Result<Finding, Finding> {
        let view = self.view;
        let spec = object.spec.as_deref().map_err(unsupported)?;
        let is_controlled =
            view.caches.secrets.get(&object.target()).is_some_and(|it| it.controller == object.uid);
        if object.deleting {
            let verdict = match spec.target.manifest {
                Some(_) => Verdict::Unknown,
                None if is_controlled => Verdict::WouldBeDeleted,
                None => Verdict::Unchanged,
            };
            return Ok(finding(verdict, "the ExternalSecret is being deleted"));
        }

        let generators = self.check_support(object, spec).await?;
        if let Some(error) = settings::errors(object, spec).first() {
            return Err(unknown(error));
        }

        let stored = observe::stored(view, object, spec).await.map_err(unknown)?;
        let target = Target::read(view, object, spec).await.map_err(unknown)?;
        let earlier = Vec::from_iter(object.previous_target().filter(|_| spec.target.manifest.is_none()));
        let undone = self.undone(object, &target).await.map_err(unknown)?;
        let mut observed =
            Observed::read(view, (object, spec), &stored, target, &earlier).await.map_err(unknown)?;
        observed.undone = undone.as_ref();
        let mut found = self.rehearse(&observed, StandIns(generators)).await?;

        // A Secret whose policy is no longer Owner is released without a refresh.
        if is_controlled
            && spec.target.creation != CreationPolicy::Owner
            && found.verdict <= Verdict::WouldChange
        {
            found.verdict = Verdict::WouldChange;
            found.keys.insert("/ownerReferences".to_owned());
        }
        Ok(found)
    }

    /// The values that an undo keeps from being delivered again, if one is in force.
    async fn undone(&self, object: &ExternalSecret, target: &Target) -> Result<Option<Undone>, ApiError> {
        let Some(target) = &target.secret else { return Ok(None) };
        let key = companion::key(object);
        if self.view.caches.secrets.get(&key).is_none() {
            return Ok(None);
        }
        let companion = self.view.api.get::<Secret>(&SECRETS, &key).await?;
        Ok(companion.and_then(|it| companion::undo_in_force(object, &it, target)))
    }

    /// Works out what the next refresh would do to the target, with the generated values that are stored. `stand_ins`
    /// gives placeholders instead of running a generator. A replacement at the interval does not count as a change.
    ///
    /// `Ok` and `Err` are both results for the report; `Err` only lets `?` end the rehearsal early.
    async fn rehearse(&self, observed: &Observed<'_>, mut stand_ins: StandIns) -> Result<Finding, Finding> {
        let view = self.view;
        let Observed { object, spec, stored, now, .. } = observed;
        // Read the texts that the template refers to, and check it.
        let template = spec.target.template.as_deref();
        let sources =
            view.resolver.template_sources(&object.key.namespace, template).await.map_err(unknown)?;
        if let Some(template) = &spec.target.template {
            template.check(spec.target.manifest.is_none()).map_err(unsupported)?;
            check_syntax(template, &view.resolver.engine.with_meter(&Meter::default()), &sources)
                .map_err(unknown)?;
        }

        // `next` has the stored generated values that the refresh would keep. `is_out_of_date` says whether it would
        // run at once, for a reason other than the interval.
        let mut next = NextGeneration::new((object, spec), stored, &BTreeSet::new(), false, *now);
        next.follow_edits(spec, &stand_ins.0);
        let is_out_of_date = is_out_of_date(observed);
        // Like a real refresh, this starts over if it gives up generated values that are known only in their rendered
        // form.
        loop {
            let values =
                produce::fetch(view, (object, spec), &next, Freshness::within(WINDOW), &mut stand_ins)
                    .await
                    .map_err(unknown)?;
            // An up-to-date target is not compared if it has no next refresh, or that cannot be rehearsed.
            if let Some(found) = at_rest(observed, &next).filter(|_| !is_out_of_date) {
                return Ok(found);
            }

            // Check what would stop a real refresh before a generator runs: the target has another controller, or it is
            // missing and should be restored from a backup.
            match &observed.target.secret {
                Some(secret) if next.issues(spec) && spec.target.creation != CreationPolicy::None => {
                    target::check_controller(object, spec, secret).map_err(unknown)?
                }
                Some(_) => {}
                None => {
                    if let Some(hold) =
                        restored::obstacle(view, object, spec, stored).await.map_err(unknown)?
                    {
                        return Err(unknown(hold));
                    }
                }
            }

            // If a generator has neither stored values nor placeholders, there is nothing to render and compare.
            let (_, issued) = &values;
            let needs_generator = next.generation.entries.len() + issued.len() < spec.generators().count();
            if needs_generator {
                return Ok(match observed.target.secret {
                    _ if spec.target.creation == CreationPolicy::None => finding(Verdict::Unchanged, ""),
                    Some(_) if stored.delivered().is_none() => unknown(
                        "its generator would run, and the result decides which values of the target are replaced",
                    ),
                    _ => finding(Verdict::WouldChange, "its generator would run"),
                });
            }

            // Render the target, and describe what the controller would do with it.
            let existing = observed.target.object();
            match produce::render(view, (object, spec), next.clone(), values, &sources, existing).await {
                Ok(product) => return Ok(describe(observed, &product, decide(observed, &product))),
                Err(_) if next.give_up_opaque(writer::is_adopted(object)) => {}
                Err(hold) => return Err(unknown(hold)),
            }
        }
    }

    /// Checks that this operator would serve `object`, its generators and its stores. Returns the generators.
    async fn check_support(&self, object: &ExternalSecret, spec: &Spec) -> Result<Generators, Finding> {
        if spec.target.manifest.is_some() && !self.view.settings.generic_targets {
            return Err(unsupported(generic::DISABLED));
        }
        let generators = generator::resolve_all(self.view, object, spec).await;
        let generators =
            generators.filter(|_| self.view.manages(object)).ok_or_else(|| unsupported(NOT_MANAGED))?;
        match generators.values().find_map(|it| it.as_ref().err()) {
            Some(error @ Unresolved::Unsupported(_)) => return Err(unsupported(error)),
            Some(error) => return Err(unknown(error)),
            None => {}
        }
        for key in object.stores() {
            let check = self.stores.lock().entry(key.clone()).or_default().clone();
            check.get_or_init(|| self.check_store(&key)).await.clone()?;
        }
        Ok(generators)
    }

    /// Whether the store would become ready under this operator. A missing store fails when it is read.
    async fn check_store(&self, key: &StoreKey) -> Result<(), Finding> {
        let Some(store) = self.view.store(key) else { return Ok(()) };
        let (provider, spec) = self.view.resolver.connections.provider(&store).map_err(unsupported)?;
        let scope = Scope { cluster: key.cluster, store: key.name.clone(), namespace: key.namespace.clone() };
        provider.check(&spec, &scope).map_err(|error| unsupported(format!("{key}: {error}")))?;
        if self.validate_stores && !provider.is_referent(&spec, &scope) {
            let validated = async {
                self.view.resolver.connections.connect(&store, "", false).await?.client.validate().await
            };
            validated.await.map_err(|error| unknown(format!("{key}: {error}")))?;
        }
        Ok(())
    }
}

/// Returns placeholder values instead of running a generator, if that generator's keys are known.
struct StandIns(Generators);

#[async_trait]
impl Generate for StandIns {
    async fn generate(&mut self, index: usize) -> Result<Option<SecretMap>, coffer_resolver::Error> {
        let names = self.0.get(&index).and_then(|it| probe::names(it.as_ref().ok()?));
        // Short hexadecimal text passes bcrypt and the decoders, as the real value may.
        let stand_in = |name: String| {
            let value = hash::text_hash(&name)[..32].to_owned();
            (name, value.into())
        };
        Ok(names.map(|names| names.into_iter().map(stand_in).collect()))
    }
}

/// Whether the operator would refresh at once, for a reason other than the interval.
fn is_out_of_date(Observed { object, spec, stored, target, now, .. }: &Observed<'_>) -> bool {
    let is_intact = match target.object() {
        Some(existing) => generic::is_intact(existing, None),
        None => target.secret.as_ref().is_some_and(|it| target::is_intact(object, spec, it, None)),
    };
    machine::observe(&Snapshot::new(spec, &object.status, &object.current(), *now))
        .is_some_and(|why| why != Why::Due)
        || spec.target.creation.repairs_drift() && !is_intact
        || observe::needs_repair(spec, stored)
        || spec.target.manifest.is_none() && object.previous_target().is_some()
}

/// The result for a target that is up to date, if it has no next refresh or that cannot be rehearsed.
fn at_rest(Observed { object, spec, target, .. }: &Observed<'_>, next: &NextGeneration) -> Option<Finding> {
    let is_lost = target.secret.as_ref().is_none_or(|it| target::has_lost_keys(object, it));
    let is_mixed = next.is_opaque() && spec.reads_stores() && spec.target.template.is_some();
    Some(if machine::has_reason(&object.status, EXPIRED) {
        unknown("a credential in the target has expired, and no refresh has replaced it")
    } else if !spec.is_periodic()
        && is_lost
        && spec.target.creation == CreationPolicy::Orphan
        && object.is_bound()
    {
        unknown("the target or one of its values was deleted, and no refresh is due to restore it")
    } else if spec.refresh == RefreshPolicy::OnChange && is_mixed {
        unknown(MIXED)
    } else if !spec.is_periodic() && next.is_opaque() {
        finding(
            Verdict::Unchanged,
            format!("not compared: it is synced and does not refresh periodically; {OPAQUE}"),
        )
    } else if !spec.is_periodic() {
        finding(Verdict::Unchanged, "not compared: it is synced and does not refresh periodically")
    } else if spec.has_generators() && !is_lost && object.status.ready() == "False" {
        unknown("its last refresh failed, and a plan does not run its generator")
    } else if is_mixed && spec.has_generators() {
        unknown(MIXED)
    } else if next.is_opaque() && spec.target.manifest.is_some() {
        finding(Verdict::Unchanged, "not compared: it is rendered from a generator at each refresh")
    } else {
        return None;
    })
}

/// Turns the `decision` of a rehearsed refresh into its verdict, the keys that would change, and notes for the
/// reader.
fn describe(observed: &Observed<'_>, product: &Product, decision: Result<Decision, Refusal>) -> Finding {
    // A refresh that would be refused is unsupported if it is forbidden, and otherwise unknown.
    let Decision { actions, ending } = match decision {
        Ok(decision) => decision,
        Err(Refusal::Held(hold @ Hold::Forbidden(_))) => return unsupported(hold),
        Err(Refusal::Held(hold)) => return unknown(format!("the target would be left as it is: {hold}")),
        Err(refusal) => return unknown(refusal),
    };

    // The first note says how the refresh would end. `existing` is the present target, or null if there is none.
    let existing = observed.target.object().cloned().unwrap_or_else(|| json!(observed.target.secret));
    let note = match ending {
        Ending::NothingToWrite => {
            return unknown("the target does not exist, and the store returned no values");
        }
        Ending::MergeTargetMissing => Some(
            "the target does not exist and creationPolicy=Merge does not create it, so nothing is written",
        ),
        Ending::Synced if existing.is_null() && !actions.is_empty() => Some("it would be created"),
        _ if existing.is_null() => None,
        Ending::Retained => Some("retained: the store returned no values"),
        Ending::Deleted => Some("the store returned no values"),
        Ending::ImmutableKept => {
            Some("immutable: it keeps other values, and must be deleted to get the new ones")
        }
        _ => observed.spec.target.immutable.then_some("immutable"),
    };
    let mut notes = Vec::from_iter(note.map(str::to_owned));

    // Derive the verdict from the actions. `compare` gives that of a write, and sets `keys` to what it would change.
    let mut verdict = Verdict::Unchanged;
    let mut keys = BTreeSet::new();
    let mut compare = |wanted: &Json| {
        keys = difference::between(&existing, wanted);
        if !existing.is_null() && difference::has_other_controller(&existing, wanted) {
            keys.insert("/ownerReferences".to_owned());
        }
        if keys.is_empty() && !existing.is_null() { Verdict::Unchanged } else { Verdict::WouldChange }
    };
    for action in actions {
        match action {
            Action::Copy { subject, keys, .. } => {
                notes.push(format!("the earlier {} would be kept in {}.replaced", named(&keys), subject.name))
            }
            Action::Write(wanted) => verdict = compare(&json!(wanted.secret)),
            Action::WriteGeneric(wanted) => verdict = compare(&wanted),
            Action::DeleteTarget(_) => verdict = Verdict::WouldBeDeleted,
            Action::DeleteEarlier(proof) => {
                notes.push(format!("secret {} would be deleted", proof.key().name))
            }
            Action::Store(_) | Action::Confirm { .. } => {}
        }
    }

    // Add notes on generated values that are known only in their rendered form, and on a random template.
    if product.generation.as_ref().is_some_and(|it| !it.imported.values.is_empty()) {
        notes.push(OPAQUE.to_owned());
    }
    if product.is_random && !keys.is_empty() && !existing.is_null() {
        notes.push("the template renders a new value at each refresh".to_owned());
    }
    Finding { verdict, keys, detail: notes.join("; ") }
}
