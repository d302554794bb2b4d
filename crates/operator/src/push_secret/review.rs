//! Gathers the evidence about stale records: what other PushSecrets want, and what the store has. It writes nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use coffer_model::eso::push_secret::{DataTo, Entry, store_id};
use coffer_providers::budget::Budget;
use coffer_providers::contract::{Found, ProviderError, SourceSecret};
use coffer_runtime::informer::Informer;
use coffer_template::Limit;
use futures::FutureExt as _;

use super::entries::Write;
use super::ledger::{Key, Location, Record};
use super::ownership::{self, Fate, Holder, Proof, Reason, Standing};
use super::remote::{Remote, RemoteError};
use super::seed::{self, Seed, Seeds};
use super::source::{self, Peeked};
use super::survey::Survey;
use super::{PushSecret, dependents, guards};

pub(super) enum Verdict {
    /// The record stands for nothing, or another one has replaced it.
    Forget,
    Leave(Reason),
    /// The value and its record stay for now.
    Hold(Reason),
    /// A current entry of this PushSecret needs some of the value.
    Keep,
    /// Another PushSecret needs some of the value.
    Shared(Box<Want>),
    Delete(Box<Proof>),
}

/// An address that another PushSecret wants.
#[derive(Clone)]
pub(super) struct Want {
    pub(super) owner: Arc<PushSecret>,
    pub(super) record: Record,
}

impl Want {
    /// Does not reveal names from other namespaces.
    pub(super) fn describe(&self, namespace: &str) -> String {
        if self.owner.meta.namespace == namespace {
            format!("PushSecret {} still wants it", self.owner.meta.name)
        } else {
            "a PushSecret in another namespace still wants it".to_owned()
        }
    }
}

pub(super) struct Review<'a> {
    cache: &'a Informer<PushSecret>,
    /// The sources of the PushSecret, after its template.
    sources: &'a [SourceSecret],
    /// What PushSecrets want that have not recorded it yet. Without a location, it could not be resolved.
    unrecorded: Vec<Want>,
    /// Computed in advance, because a verdict is reached under a lock.
    bundles: Bundles<'a>,
    seeds: Seeds,
    /// The addresses whose earlier versions are still needed. Computed in advance, because deletions drop records.
    with_history: BTreeSet<Location>,
    /// The records that an ExternalSecret depends on.
    dependents: BTreeMap<Key, Reason>,
    /// Accounts for the memory of `bundles`.
    _budget: Budget,
}

type Routes = Result<Vec<Arc<Remote>>, String>;

/// The writes without a `secretKey`, by store and by the index of their source.
type Bundles<'s> = HashMap<(String, usize), Vec<Write<'s>>>;

impl<'a> Review<'a> {
    pub(super) async fn new(
        survey: &mut Survey<'_>,
        cache: &'a Informer<PushSecret>,
        sources: &'a [SourceSecret],
        stale: &[Record],
    ) -> Result<Self, String> {
        let meta = &survey.object.meta;
        let keys: BTreeSet<&str> = stale.iter().map(|record| remote_key(&record.entry)).collect();
        let is_related = |other: &PushSecret| {
            let listed = other.spec.iter().flat_map(|spec| &spec.data);
            let mut entries = listed.chain(other.ledger.records().map(|record| &record.entry));
            other.meta.namespace == meta.namespace || entries.any(|entry| keys.contains(remote_key(entry)))
        };
        let pending = cache.select("", |_, other| {
            let is_pending = !keys.is_empty() && is_rival(survey.object, other) && !other.is_recorded();
            (is_pending && is_related(other)).then(|| other.clone())
        });
        // A successor whose source is unknown probably has the same keys.
        let own_keys =
            stale.iter().map(|record| &record.entry.route.secret_key).filter(|key| !key.is_empty());
        let data = own_keys.map(|key| (key.clone(), Vec::new().into())).collect();
        let stand_in = SourceSecret { data, ..SourceSecret::default() };
        let mut unrecorded = Vec::new();
        for owner in pending {
            let is_neighbour = owner.meta.namespace == meta.namespace;
            let records = Box::pin(intentions(
                Survey::new(survey.view, &owner, survey.stop),
                is_neighbour.then_some(&stand_in),
            ));
            let records = predict(&Budget::current().for_rehearsal(), records).await?;
            // A broken store in another namespace must not hold up this one.
            let records = records.into_iter().filter(|record| is_neighbour || record.location.is_some());
            unrecorded.extend(records.map(|record| Want { owner: owner.clone(), record }));
        }
        let budget = Budget::current().for_rehearsal();
        let bundles = predict(&budget, Box::pin(bundles(survey, stale, sources).map(Ok))).await?;
        let seeds = Box::pin(seed::compare(survey, stale)).await;
        // A parent that renames its child may have edited a remote key too.
        let (parent, namespace) = (&survey.object.parent, &survey.object.meta.namespace);
        let siblings = cache.select(namespace, |_, other| {
            (parent.is_some() && other.parent == *parent && is_rival(survey.object, other))
                .then(|| other.clone())
        });
        let needed = stale.iter().filter(|record| {
            survey.is_moved(record)
                || lacks_source(survey, sources, record)
                || siblings.iter().any(|it| it.ledger.continues(record))
        });
        let with_history = needed.filter_map(|record| record.location.clone()).collect();
        let dependents = Box::pin(dependents::reasons(survey, sources, stale)).await;
        Ok(Self { cache, sources, unrecorded, bundles, seeds, with_history, dependents, _budget: budget })
    }

    /// Whether `record` is the reason why its remote secret has to keep its earlier versions.
    pub(super) fn needs_history(&self, record: &Record) -> bool {
        record.location.as_ref().is_some_and(|at| self.with_history.contains(at))
    }

    /// `routes` is the result of [`Survey::routes`]. Its error matters only if the value has to be read or deleted.
    pub(super) async fn verdict(
        &self,
        survey: &Survey<'_>,
        record: &Record,
        routes: &Routes,
    ) -> Result<Verdict, String> {
        Ok(match self.decide(survey, record, routes).await? {
            Verdict::Leave(_) if self.find(record, routes).await == Ok(Some(Found::Absent)) => {
                Verdict::Forget
            }
            verdict => verdict,
        })
    }

    /// What the first of `routes` that responds has for `record`.
    pub(super) async fn find(&self, record: &Record, routes: &Routes) -> Result<Option<Found>, String> {
        let mut found = Ok(None);
        for remote in routes.iter().flatten() {
            found = self.inspect(remote, record).await.map(Some);
            if found.is_ok() {
                break;
            }
        }
        found
    }

    async fn decide(&self, survey: &Survey<'_>, record: &Record, routes: &Routes) -> Result<Verdict, String> {
        let Some(location) = &record.location else {
            return Err(routes
                .as_ref()
                .err()
                .cloned()
                .unwrap_or_else(|| "its address is unknown".to_owned()));
        };
        let (mut others, namespace) = (self.wants(survey.object, location), &survey.object.meta.namespace);
        // With the receipt, another tenant would replace the value that it was not allowed to overwrite.
        let is_refused = |Want { owner, record }: &Want| {
            let best = record.location.as_ref().and_then(|at| owner.ledger.best(at)).map(|it| it.standing);
            let is_blocked = owner.has_failed() && best < Some(Standing::Equal)
                || best == Some(Standing::Skipped) && !owner.seeds();
            is_blocked && owner.meta.namespace != *namespace
        };
        others.sort_by_key(is_refused);
        let own = survey
            .ledger
            .resembling(location)
            .filter(|other| !other.stale && !survey.is_other_class(&other.store));
        let mut wanted: Vec<(Holder, &Record)> = own.map(|other| (Holder::Itself, other)).collect();
        let own = wanted.len();
        for Want { owner, record } in &others {
            let is_neighbour = owner.meta.namespace == *namespace;
            wanted.push((if is_neighbour { Holder::SameNamespace } else { Holder::OtherNamespace }, record));
        }
        let unwanted = match ownership::fate(record, location, &wanted) {
            Fate::Forget => return Ok(Verdict::Forget),
            Fate::Leave(reason) => return Ok(Verdict::Leave(reason)),
            Fate::Wanted(index) if index < own => return Ok(Verdict::Keep),
            Fate::Wanted(_) if lacks_source(survey, self.sources, record) && is_routed(survey, routes) => {
                return Ok(hold(survey, record, Reason::SourceMayReturn));
            }
            Fate::Wanted(index) if is_refused(&others[index - own]) => {
                return Ok(Verdict::Leave(Reason::Contested));
            }
            Fate::Wanted(index) => {
                let want = &others[index - own];
                let is_once = survey.object.writes_once() || want.owner.writes_once();
                return Ok(match is_once && self.may_be_replaced(survey, record, routes).await? {
                    true => Verdict::Leave(Reason::MayBeReplaced),
                    false => Verdict::Shared(Box::new(want.clone())),
                });
            }
            Fate::Unwanted(unwanted) => unwanted,
        };
        if record.exempt {
            return Ok(Verdict::Leave(Reason::Exempt));
        }
        if unwanted.predates() && !survey.object.adopts() {
            return Ok(Verdict::Leave(Reason::Predates));
        }
        match reason_to_hold(survey, record).or_else(|| self.dependents.get(&record.key()).copied()) {
            Some(Reason::Original) => return Ok(Verdict::Leave(Reason::Original)),
            Some(reason) => return Ok(hold(survey, record, reason)),
            None => {}
        }
        let moved = if record.standing == Standing::Intended { Reason::MayNotExist } else { Reason::Moved };
        let Some(remote) = routes.as_ref().map_err(String::clone)?.first() else {
            return Ok(Verdict::Leave(moved));
        };
        // An address proves nothing until a push has reached it, because it may be mistyped.
        let has_key = |it: &Record| remote_key(&it.entry) == remote_key(&record.entry);
        let may_want = |Want { owner, record: wanted }: &&Want| {
            let has_reached = |it: &Record| has_key(it) && it.standing != Standing::Intended;
            let is_unproven = owner.meta.namespace == *namespace && !owner.ledger.records().any(has_reached);
            has_key(wanted) && (wanted.location.is_none() || is_unproven)
        };
        if let Some(Want { owner, .. }) = self.unrecorded.iter().find(may_want) {
            return Err(format!(
                "PushSecret {} has the same remote key, and its store fails or is missing",
                owner.meta.name
            ));
        }
        // Under an interval of 0, no edit deletes a rotated value. `is_irreplaceable` covers the objects that seed.
        let is_once = survey.is_pushing && survey.object.recipe().is_some() && !survey.object.seeds();
        let seed = self.seed(record, is_once && record.standing == Standing::Legacy && remote.compares())?;
        let reads =
            unwanted.needs_reading(guards::requires_marker(survey.view, location)) || seed == Seed::Unknown;
        let mut found = if reads { self.find(record, routes).await } else { Ok(None) };
        if record.standing.is_receipt() && found.is_err() && seed != Seed::Unknown {
            // The provider checks its marker itself, and an unreadable value must not prevent its deletion.
            found = Ok(None);
        }
        let named_as_source = self.sources.iter().any(|source| remote.is_named_as(&record.entry, source));
        let keeps_history = self.with_history.iter().any(|at| at.shares_history(location));
        Ok(match unwanted.prove(named_as_source, keeps_history, found?, seed) {
            Ok(Some(_)) if self.is_irreplaceable(survey, remote, record).await => {
                hold(survey, record, Reason::OnlyCopy)
            }
            Ok(Some(_)) if self.has_changed_alone(survey, remote, record).await? => {
                Verdict::Leave(Reason::MayBeReplaced)
            }
            Ok(Some(proof)) => Verdict::Delete(Box::new(proof)),
            Ok(None) => Verdict::Forget,
            Err(reason) => Verdict::Leave(reason),
        })
    }

    /// What the store's versions say about `record`. Without any, one that `needs_proof` may have been replaced.
    fn seed(&self, record: &Record, needs_proof: bool) -> Result<Seed, RemoteError> {
        self.seeds.get(&record.key()).cloned().unwrap_or(Ok(if needs_proof {
            Seed::Unknown
        } else {
            Seed::Ours
        }))
    }

    /// Whether a record that is passed on could cover someone else's value. An heir keeps a generated one anyway.
    async fn may_be_replaced(
        &self,
        survey: &Survey<'_>,
        record: &Record,
        routes: &Routes,
    ) -> Result<bool, String> {
        let is_inherited = matches!(record.standing, Standing::Legacy | Standing::Uncertain)
            && survey.object.origin.is_none();
        if !(record.standing.is_receipt() || is_inherited) || record.origin.is_some() {
            return Ok(false);
        }
        // A store that was renamed too does not return.
        let is_missing = survey.view.store(&survey.key_of(&record.store)).is_none();
        let remote = match routes.as_deref() {
            Ok([remote, ..]) => remote,
            Err(error) if !is_missing => return Err(error.clone()),
            _ => return Ok(true),
        };
        match self.seed(record, is_inherited)? {
            Seed::Ours => self.has_changed_alone(survey, remote, record).await,
            seed => Ok(seed.check(self.find(record, routes).await?).is_err()),
        }
    }

    /// Whether a value without a version may differ from its source, although that is unchanged since the last push.
    async fn has_changed_alone(
        &self,
        survey: &Survey<'_>,
        remote: &Remote,
        record: &Record,
    ) -> Result<bool, String> {
        let source = self.sources.iter().find(|source| survey.is_value_of(record, source));
        let shows_changes = remote.shows_changes() || record.recognized;
        let Some(source) = source.filter(|_| record.version.is_none() && shows_changes) else {
            return Ok(false);
        };
        match remote.look(source, &Write::new(&record.entry, &source.data)?).await {
            // A login that may only write must still be able to delete.
            Ok(found) => Ok(found.is_some_and(ownership::differs)),
            // No retry would show more.
            Err(RemoteError::Inspect(error))
                if !matches!(error, ProviderError::Retryable(_) | ProviderError::Auth(_)) =>
            {
                Ok(true)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Whether an entry was removed whose value was written once, and no push could write it again. The entry may be
    /// on its way to another address or PushSecret. A key that has left the source too is not.
    async fn is_irreplaceable(&self, survey: &Survey<'_>, remote: &Remote, record: &Record) -> bool {
        if !survey.object.seeds() || !survey.is_pushing {
            return false;
        }
        survey.object.origin.is_some()
            || has_key(self.sources, record)
                && self.inspect(remote, record).await.map_or(true, ownership::differs)
    }

    /// What other PushSecrets want of remote objects with the name of that at `location`.
    fn wants(&self, object: &PushSecret, location: &Location) -> Vec<Want> {
        let recorded = self.cache.select("", |_, owner| {
            let records =
                owner.ledger.resembling(location).filter(|record| !record.stale && is_rival(object, owner));
            let wants: Vec<Want> =
                records.map(|record| Want { owner: owner.clone(), record: record.clone() }).collect();
            (!wants.is_empty()).then_some(wants)
        });
        let is_near = |want: &&Want| want.record.location.as_ref().is_some_and(|at| at.may_alias(location));
        recorded.into_iter().flatten().chain(self.unrecorded.iter().filter(is_near).cloned()).collect()
    }

    /// Compares the remote value with what each source would put there.
    async fn inspect(&self, remote: &Remote, record: &Record) -> Result<Found, String> {
        let mut found: Option<Found> = None;
        for (index, source) in self.sources.iter().enumerate() {
            if found.is_some_and(|found| found != Found::Foreign) {
                break;
            }
            let writes = self.bundles.get(&(record.store.clone(), index));
            let bundle = writes.and_then(|writes| writes.iter().find(|write| write.entry == record.entry));
            if let Some(write) = bundle {
                found = Some(remote.inspect(source, write).await?);
            } else if let Ok(write) = Write::new(&record.entry, &source.data)
                && write.check_key().is_ok()
            {
                found = Some(remote.inspect(source, &write).await?);
            }
        }
        let none = SourceSecret::default();
        match found {
            Some(found) => Ok(found),
            None => Ok(remote.inspect(&none, &Write::new(&record.entry, &none.data)?).await?),
        }
    }
}

/// Whether all of `proofs` stay because the last would, according to the first of `routes` that responds.
pub(super) async fn stay_together(proofs: &[&Proof], routes: &[Arc<Remote>]) -> Result<bool, String> {
    let mut stay = Ok(false);
    for remote in routes {
        stay = remote.keeps_last_of(proofs).await;
        if stay.is_ok() {
            break;
        }
    }
    Ok(stay?)
}

/// Runs `prediction` within `budget`. A real push would exceed the same limits, but need not wait as long.
async fn predict<T>(
    budget: &Budget,
    prediction: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let result = budget.clone().scope(prediction).await;
    if budget.exceeded() == Some(Limit::Wait) { Err(Limit::Wait.into()) } else { result }
}

/// Whether `record` may be stale only because its source or a key of that is missing, as while it is created again.
fn lacks_source(survey: &Survey<'_>, sources: &[SourceSecret], record: &Record) -> bool {
    let is_unedited = record.input.as_ref().is_some_and(|it| it.generation == survey.object.meta.generation);
    is_source_missing(survey, record) || !survey.is_ending && is_unedited && !has_key(sources, record)
}

/// Whether `record` may be stale only because its source Secret is missing.
pub(super) fn is_source_missing(survey: &Survey<'_>, record: &Record) -> bool {
    let is_unread = record.input.as_ref().is_none_or(|it| !survey.versions.contains_key(&it.secret));
    !survey.is_ending && (!survey.is_pushing || survey.object.selects_by_label() && is_unread)
}

/// Whether a source has a value for the entry of `record`.
pub(super) fn has_key(sources: &[SourceSecret], record: &Record) -> bool {
    let mut writes = sources.iter().flat_map(|source| Write::new(&record.entry, &source.data));
    writes.any(|write| write.check_key().is_ok())
}

/// Whether a store that the spec selects may still be among `routes`.
fn is_routed(survey: &Survey<'_>, routes: &Routes) -> bool {
    let Ok(routes) = routes else { return true };
    let mut selected = survey.object.spec.iter().flat_map(|spec| survey.stores(spec).0);
    selected.any(|store| routes.iter().any(|remote| remote.id == store_id(&store.key)))
}

fn reason_to_hold(survey: &Survey<'_>, record: &Record) -> Option<Reason> {
    let deselected = survey.is_deselected(record).then_some(Reason::Deselected);
    may_be_only_copy(survey, record).then_some(Reason::OnlyCopy).or(deselected)
}

/// Whether `record` was written once, and its entry has moved to an address that had another value.
fn may_be_only_copy(survey: &Survey<'_>, record: &Record) -> bool {
    let is_occupied = |other: &Record| {
        !other.stale
            && other.standing == Standing::Skipped
            && other.entry.route.secret_key == record.entry.route.secret_key
    };
    survey.object.seeds() && survey.records().any(is_occupied)
}

fn hold(survey: &Survey<'_>, record: &Record, reason: Reason) -> Verdict {
    if survey.can_hold(record) { Verdict::Hold(reason) } else { Verdict::Leave(reason) }
}

/// The sources of a PushSecret that is being deleted, as far as the verdicts on `stale` depend on them.
pub(super) async fn last_sources(
    survey: &mut Survey<'_>,
    stale: &[Record],
) -> Result<Vec<SourceSecret>, String> {
    let (view, meta) = (survey.view, &survey.object.meta);
    let is_secret = |record: &Record| {
        record.location.as_ref().is_some_and(|at| guards::may_be_kubernetes_secret(view, at))
    };
    let is_plain = survey.object.spec.as_ref().is_ok_and(|spec| spec.template.is_none());
    let is_comparable = |record: &Record| is_plain && record.standing.is_receipt();
    if !stale.iter().any(|record| is_secret(record) || needs_value(record) || is_comparable(record)) {
        return Ok(Vec::new());
    }
    let Ok(spec) = &survey.object.spec else {
        // Any Secret in the namespace may be the source.
        return Ok(view.caches.secrets.select(&meta.namespace, |key, _| {
            Some(SourceSecret {
                name: key.name.clone(),
                namespace: key.namespace.clone(),
                ..Default::default()
            })
        }));
    };
    let peeked = source::peek(view, survey.object, &spec.selector).await;
    let Peeked::Secrets(mut sources, versions) =
        peeked.map_err(|error| format!("could not get source secret: {error}"))?
    else {
        return Ok(Vec::new());
    };
    survey.versions = versions;
    // A template that no longer renders leaves nothing to compare with.
    if source::render(view, meta, spec, &mut sources).await?.is_err() {
        sources.iter_mut().for_each(|source| source.data.clear());
    }
    Ok(sources)
}

/// Whether only the remote value may prove that `record` is ours.
fn needs_value(record: &Record) -> bool {
    Standing::Equal < record.standing && (!record.standing.is_receipt() || record.version.is_some())
}

pub(super) fn is_rival(object: &PushSecret, other: &PushSecret) -> bool {
    other.meta.uid != object.meta.uid && !other.meta.is_deleting()
}

fn remote_key(entry: &Entry) -> &str {
    &entry.route.remote_ref.remote_key
}

/// The bundles of dataTo in the stores where one may have to be compared. Only the spec knows their keys.
async fn bundles<'s>(survey: &Survey<'_>, stale: &[Record], sources: &'s [SourceSecret]) -> Bundles<'s> {
    let stores: BTreeSet<String> = stale
        .iter()
        .filter(|record| needs_value(record) && record.entry.route.secret_key.is_empty())
        .map(|record| record.store.clone())
        .collect();
    let mut bundles = Bundles::new();
    for id in stores {
        let Some(store) = survey.view.store(&survey.key_of(&id)) else { continue };
        for (index, source) in sources.iter().enumerate() {
            let mut writes = survey.writes(&store, source).await.unwrap_or_default();
            writes.retain(|write| write.entry.route.secret_key.is_empty());
            bundles.insert((id.clone(), index), writes);
        }
    }
    bundles
}

/// What the next push of another PushSecret would record. Its source and template are used only for a neighbour
/// in the same namespace, which gets a `stand_in` for a source that is unknown.
async fn intentions(mut survey: Survey<'_>, stand_in: Option<&SourceSecret>) -> Result<Vec<Record>, String> {
    let (view, object) = (survey.view, survey.object);
    let unresolved = survey.ledger.records().filter(|record| record.location.is_none() && !record.stale);
    let mut records: Vec<Record> = unresolved.cloned().collect();
    if let Ok(spec) = &object.spec {
        let mut sources = vec![stand_in.cloned().unwrap_or_default()];
        if stand_in.is_some() {
            // The keys of dataTo depend on what is read, so a failed read leaves them unknown.
            let unread = |error: String| {
                let is_final = spec.data_to.is_empty() || Budget::current().exceeded().is_some();
                let name = &object.meta.name;
                if is_final {
                    Ok(())
                } else {
                    Err(format!("cannot tell what PushSecret {name} wants: {error}"))
                }
            };
            match source::peek(view, object, &spec.selector).await {
                Ok(Peeked::Secrets(found, _)) if !found.is_empty() => sources = found,
                // The source may be mistyped or late, and the entries of `data` are still wanted.
                Ok(_) => {}
                Err(error) => unread(error)?,
            }
            // Keys that a failing template does not produce cannot be pushed.
            source::render(view, &object.meta, spec, &mut sources).await.map(drop).or_else(unread)?;
        }
        let (stores, missing) = survey.stores(spec);
        for store in stores {
            let id = store_id(&store.key);
            let bundles = spec
                .data_to
                .iter()
                .filter(|rule| rule.store_ref.as_ref().is_some_and(|it| it.means(&store.key, &store.labels)))
                .filter_map(DataTo::bundle);
            records.extend(bundles.map(|entry| Record::new(&id, &entry, None, Standing::Intended)));
            for source in &sources {
                let intended: Vec<Record> = {
                    let _charge = Budget::current().temporary();
                    let intend = |entry: &Entry| Record::new(&id, entry, None, Standing::Intended);
                    match survey.writes(&store, source).await {
                        Ok(writes) => writes.iter().map(|write| intend(&write.entry)).collect(),
                        // A faulty dataTo rule does not make the entries of `data` unwanted.
                        Err(_) => spec.data.iter().map(intend).collect(),
                    }
                };
                let size: usize = intended.iter().map(Record::size).sum();
                if Budget::current().keep(size).await.is_ok() {
                    records.extend(intended);
                }
            }
        }
        // A store that does not exist yet may lead anywhere. It gives no address below.
        let named = spec.data.iter().cloned().chain(spec.data_to.iter().filter_map(DataTo::bundle));
        let unplaced = named.filter(|_| !missing.is_empty());
        records.extend(unplaced.map(|entry| Record::new("", &entry, None, Standing::Intended)));
    }
    for record in &mut records {
        record.location = survey.locate(&record.store, record).await.ok();
    }
    Ok(records)
}
