//! Compares a Secret with what its ExternalSecret would produce now, whichever operator wrote it.
//!
//! The stores' credentials are read with the caller's permissions. No value or digest leaves this module, no
//! object is written, no generator runs, and no read issues a credential.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::annotations::optional::OptionalEntries;
use coffer_model::eso::Condition;
use coffer_model::eso::external_secret::IMMUTABLE_KEPT;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_providers::budget::Budget;
use coffer_providers::contract::SecretMap;
use coffer_template::Engine;
use coffer_types::time::{Clock, Sleep, Timestamp};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::fetch::{EntryPath, VersionDates};
use crate::lookup::Snapshot;
use crate::mixed::MixedKeys;
use crate::spec::{DeletionPolicy, ExternalSecret, Spec, calls_random_function};
use crate::stores::reads::{Freshness, WINDOW};
use crate::{Config, Error, ErrorKind, Resolver, managed, render};

/// The time for all reads of one ExternalSecret.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The time for logging out of the stores.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The least and the most time by which a refresh may be late before it counts as overdue. Within these bounds, it gets
/// one more interval.
const GRACE: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(300));

/// How a Secret differs from its source.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The Secret's keys that a sync would change or remove.
    pub differing: BTreeSet<String>,
    /// The keys in `differing` that a sync would remove.
    pub removed: BTreeSet<String>,
    /// The number of keys that a sync would add. Their names are withheld, since a template can render them from
    /// values.
    pub added: usize,
    /// The keys whose value may depend on randomness, the time or a generator.
    pub incomparable: BTreeSet<String>,
    /// The entries that their store does not have, without the optional ones.
    pub absent_entries: Vec<EntryPath>,
    /// Whether the entries that their store lacks make a sync fail. Nothing was compared then.
    pub blocked: bool,
    /// The current version of each remote key, where the store has versions.
    pub versions: BTreeMap<String, String>,
    /// The values that the stores returned, if a template renders them. The Secret may contain them in any form.
    pub templated: SecretMap,
}

/// Reads the stores of `owner` and compares the result with a Secret.
///
/// # Errors
/// If the spec is invalid, or a store or template cannot be read.
pub fn run<'a>(
    config: Config,
    owner: &'a ExternalSecret,
    (metadata, data): (&ObjectMeta, &SecretMap),
) -> BoxFuture<'a, Result<Comparison, Error>> {
    let mut secret = Secret::new("", "");
    secret.metadata = metadata.clone();
    secret.data = data.clone();

    let shifted_engine = Engine::new(Arc::new(ShiftedClock(config.clock.clone())), config.random.clone());
    with_stores(config, owner, move |resolver, spec| async move {
        compare(&resolver, &shifted_engine, owner, spec, &secret).await
    })
    .boxed()
}

/// Queries the stores of `owner` for the dates on which the versions that it reads were created.
///
/// # Errors
/// If the spec is invalid, or a store cannot be read.
pub fn version_dates(config: Config, owner: &ExternalSecret) -> BoxFuture<'_, Result<VersionDates, Error>> {
    with_stores(config, owner, move |resolver, spec| async move {
        VersionDates::read(&resolver, owner, spec).await
    })
    .boxed()
}

/// Runs `work` within the time limit, and logs out of the stores.
async fn with_stores<'a, T, Work: Future<Output = Result<T, Error>>>(
    config: Config,
    owner: &'a ExternalSecret,
    work: impl FnOnce(Arc<Resolver>, &'a Spec) -> Work,
) -> Result<T, Error> {
    let spec = owner.spec.as_deref().map_err(Error::clone)?;
    let clock = config.clock.clone();
    let mut timeout = clock.sleep(TIMEOUT);
    let timed_out = || Error::new(ErrorKind::Timeout, format!("no response within {} s", TIMEOUT.as_secs()));

    let snapshot = tokio::select! {
        snapshot = Snapshot::read(&config.api, owner) => snapshot?,
        () = &mut timeout => return Err(timed_out()),
    };

    let resolver = Arc::new(Resolver::new(config, Arc::new(snapshot)));
    let budget = resolver.pool.budget(&owner.key.namespace);
    let result = tokio::select! {
        result = budget.scope(work(resolver.clone(), spec)) => result,
        () = timeout => Err(timed_out()),
    };

    tokio::select! {
        () = resolver.connections.close() => {}
        () = clock.sleep(CLOSE_TIMEOUT) => {}
    }
    result
}

/// Whether the periodic refresh of `owner` should have happened well before `now`.
pub fn is_overdue(owner: &ExternalSecret, now: Timestamp) -> bool {
    let Ok(spec) = &owner.spec else { return false };
    let Ok(earlier) = now.checked_sub(grace(spec.interval)) else { return false };
    let blocked = |time| spec.windows.as_ref().is_some_and(|windows| windows.blocked_for(time).is_some());
    let is_due = owner.status.refresh_time.is_some_and(|last| is_late(last, spec.interval, now));
    spec.is_periodic() && is_due && !blocked(now) && !blocked(earlier)
}

/// Whether the operator reports that the immutable target of `owner` lacks the store's present values. A target with
/// generated values does not count, because those are meant to stay.
pub fn is_frozen(owner: &ExternalSecret) -> bool {
    let is_random =
        |spec: &Spec| spec.target.template.as_deref().is_some_and(|it| calls_random_function(it, None));
    Condition::ready(&owner.status.conditions).is_some_and(|it| it.message.starts_with(IMMUTABLE_KEPT))
        && owner.spec.as_deref().is_ok_and(|spec| !spec.has_generators() && !is_random(spec))
}

/// Whether the refresh or push that follows the one at `last` should have happened well before `now`. With an
/// `interval` of zero, none follows.
pub fn is_late(last: Timestamp, interval: Duration, now: Timestamp) -> bool {
    !interval.is_zero() && last.checked_add(interval.saturating_add(grace(interval))).is_ok_and(|it| it < now)
}

fn grace(interval: Duration) -> Duration {
    interval.clamp(GRACE.0, GRACE.1)
}

/// Whether a Secret lacks a key that `owner` names and that every successful sync writes.
pub fn lacks_named_key(owner: &ExternalSecret, data: &SecretMap) -> bool {
    let Ok(spec) = &owner.spec else { return false };
    let template = spec.target.template.as_deref();
    let keeps_fetched = template.is_none_or(|template| template.keeps_fetched());
    let optional = OptionalEntries::of(&owner.annotations);
    let required = spec.data.iter().filter(|it| !optional.covers(&it.remote.remote.key, &it.remote.property));
    let fetched = required.filter(|_| keeps_fetched).map(|entry| &*entry.secret_key);
    let mut named = fetched.chain(template.iter().flat_map(|it| it.data.keys()).map(String::as_str));
    spec.target.deletion == DeletionPolicy::Retain && named.any(|key| !data.contains_key(key))
}

/// Whether a Secret's data differs from what an operator last wrote. `None` if it has no annotation with the hash of
/// that.
pub fn is_edited(metadata: &ObjectMeta, data: &SecretMap) -> Option<bool> {
    let written = metadata.annotations.as_ref()?.get(HASH_ANNOTATION)?;
    let actual = hash::data_hash(data);
    // A hash of another length comes from another algorithm.
    Some(written.len() == actual.len() && *written != actual)
}

/// Computes the Secret as a sync would, and compares it with `secret`.
///
/// The template is rendered a second time with `shifted_engine`, whose clock differs. A key that differs between the
/// two results depends on the time or on randomness, so it cannot be compared.
async fn compare(
    resolver: &Resolver,
    shifted_engine: &Engine,
    object: &ExternalSecret,
    spec: &Spec,
    secret: &Secret,
) -> Result<Comparison, Error> {
    // Read the stores. If a sync would fail because they lack an entry, there is nothing to compare.
    let fetched = match resolver.fetch(object, spec, Freshness::within(WINDOW), None).await {
        Ok(fetched) => fetched,
        Err(error) if error.kind() != ErrorKind::Absent => return Err(error.into()),
        Err(error) => {
            return Ok(Comparison { blocked: true, absent_entries: error.absent, ..Comparison::default() });
        }
    };

    // Start the result with the remote versions, the absent entries, and the values that a template would receive.
    // `is_partial` means that the stores lack an entry, even an optional one.
    let versions = fetched.versions.known().into_iter().map(|(key, version)| (key.into(), version.into()));
    let mut found =
        Comparison { versions: versions.collect(), absent_entries: fetched.absent, ..Comparison::default() };
    let template = spec.target.template.as_deref();
    let is_partial = !found.absent_entries.is_empty() || 0 < fetched.skipped.optional().len();
    if template.is_some() {
        found.templated.clone_from(&fetched.data);
    }

    // No generator runs here, so a template that may use generated values cannot be rendered.
    if template.is_some() && spec.has_generators() {
        found.incomparable.extend(secret.data.keys().filter(|_| spec.reads_stores()).cloned());
        return Ok(found);
    }

    // Render the data that a sync would write (`wanted`), and then once more with the other clock (`again`).
    let sources = resolver.template_sources(&object.key.namespace, template).await?;
    let wanted = resolver.render(object, spec, fetched.data.clone(), &sources).await?.data;
    // A sync renders only once, so the second rendering does not count against its limits on memory and computation.
    let again = render::budgeted(object, spec, fetched.data, &sources, shifted_engine);
    let again = Budget::current().for_rehearsal().scope(again).await?.data;

    // Compare each key. One that has another value counts as differing only if both renderings agree.
    for (key, value) in &wanted {
        match secret.data.get(key) {
            None => found.added += 1,
            Some(held) if held == value => {}
            Some(_) if again.get(key) == Some(value) => found.differing.extend([key.clone()]),
            Some(_) => found.incomparable.extend([key.clone()]),
        }
    }

    // Add the keys that this ExternalSecret wrote and that a sync would remove. Generated keys are missing from
    // `wanted` too, and do not count. Nor does a store's key that a generator overrides.
    if spec.has_generators() {
        let mixed = MixedKeys::of(object, spec, secret, &wanted, is_partial);
        found.differing.retain(|key| mixed.is_stored(key));
        found.differing.extend(mixed.dropped);
        found.incomparable.extend(mixed.uncertain);
    } else {
        let own = managed::own_keys(object, spec, secret);
        found.differing.extend(own.into_iter().filter(|key| !wanted.contains_key(key)));
    }
    found.removed = found.differing.iter().filter(|key| !wanted.contains_key(*key)).cloned().collect();

    // A key also differs if the Secret still has it although its store does not. A merge leaves such a key in place if
    // somebody else has written it too, so the step above can miss it.
    if template.is_none_or(|it| it.keeps_fetched()) && !spec.has_generators() {
        for (index, entry) in spec.data.iter().enumerate() {
            let key = &*entry.secret_key;
            let is_absent = found.absent_entries.contains(&EntryPath::Data(index));
            if is_absent && secret.data.contains_key(key) && !wanted.contains_key(key) {
                found.differing.insert(key.to_owned());
            }
        }
    }
    Ok(found)
}

/// A clock in which every field of the date differs, to detect templates that use the time.
struct ShiftedClock(Arc<dyn Clock>);

impl Clock for ShiftedClock {
    fn now(&self) -> Timestamp {
        self.0.now().checked_sub(Duration::from_secs(400 * 86_400 + 3661)).unwrap_or_default()
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        self.0.sleep(duration)
    }
}
