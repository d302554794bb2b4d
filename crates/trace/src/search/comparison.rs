//! Compares a Secret with the stores of the ExternalSecrets that write it.
//!
//! The ExternalSecret is rendered and the result compared with the Secret, whichever operator wrote it. The data is
//! compared, but no labels or annotations.
//!
//! The Secret is *stale* if:
//!
//! - a used value differs, or was deleted from the store and is still in the Secret;
//! - the sync failed, or the Secret was edited after it;
//! - the sync is overdue by another interval, counted as at least 15 s and at most 5 min.
//!
//! The verdict is *unknown* if:
//!
//! - the store is sealed, unsupported or silent for 20 s;
//! - a read of the store could issue a credential;
//! - the caller may not read the store, its credentials or the ExternalSecret;
//! - no other key differs, and one depends on randomness or the time;
//! - the template gets values from both a generator and a store;
//! - another controller owns the Secret, such as a `SealedSecret`;
//! - without the provenance annotation, a generated key cannot be told from one that has changed in the store.
//!
//! A pinned version that the Secret has is *current*, with a warning. If the newest version has other values or cannot
//! be read, a wait needs an acknowledgement. No generator is run, so its values and their templates are *not checked*.

use std::sync::Arc;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::external::{Entry, External, STORE_NOT_FOUND, Source};
use coffer_inventory::list::Search;
use coffer_inventory::recent::Outcome;
use coffer_inventory::secret::{Secret, Subject};
use coffer_inventory::text;
use coffer_inventory::verdict::Verdict;
use coffer_providers::contract::Cause;
use coffer_resolver::Config;
use coffer_resolver::compare::{self, Comparison};
use coffer_resolver::fetch::VersionDates;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::Api;
use coffer_runtime::random::SystemRandom;
use coffer_types::terminal;
use kube::Client;

use super::options::Options;

/// Compares the Secret with the stores of each ExternalSecret that writes it, and returns a report on each, the
/// Secret's owner first.
pub(crate) async fn check<'a>(
    client: &Client,
    options: &Options,
    inventory: &'a Inventory,
    subject: &Subject,
) -> Vec<(&'a External, Source)> {
    let key = &subject.key;
    let secret = subject.secret.as_ref();
    let outline = secret.map(Secret::outline);
    let hides_stores = |search: &Search| search.resource.ends_with("secretstores") && search.is_incomplete();

    // Begin the report (`source`) with the ExternalSecret's status and a description of its store.
    let mut sources = Vec::new();
    for external in inventory.writers(key) {
        let mut source = Source { edited: external.was_edited(outline.as_ref()), ..external.source.clone() };
        source.provider = match external.store.as_ref().and_then(|store| inventory.stores.get(store)) {
            Some(store) => store.description.clone(),
            None if external.store.is_none() => String::new(),
            None if inventory.searched.iter().any(hides_stores) => "not visible".to_owned(),
            None => STORE_NOT_FOUND.to_owned(),
        };

        // Read the stores and compare, or reuse a recent comparison. `outcome` has its time and its result.
        let outcome = if subject.unreadable {
            Arc::new((options.clock.now(), Err("the Secret is unreadable".to_owned())))
        } else {
            recent(client, options, &external.checked, "", secret.unwrap_or(&Secret::default())).await
        };
        match &*outcome {
            (time, Ok(comparison)) => {
                source.compared = text::time(time.as_second());
                apply(&mut source, comparison);
                // `templated` has the values that the stores feed into the template. Note if an old value that is
                // searched for is among them, since the template's output can hide it.
                let mut searches = options.value_search.iter().zip(secret);
                let renders_old_value =
                    searches.any(|(it, secret)| it.is_hidden(&comparison.templated, &secret.data));
                source.entries.iter_mut().for_each(|it| it.renders_old_value = renders_old_value);
            }
            (_, Err(why)) => {
                source.not_asked = why.split_whitespace().collect::<Vec<_>>().join(" ");
                source.evidence = format!("the store was not read: {}", source.not_asked);
            }
        }
        if let Some(absent) = absent_optional_entries(&external.source) {
            source.evidence += &format!("; the last sync reported {absent}");
        }

        // In a wait, which precedes a revocation, also compare the Secret with the newest versions of the values that
        // the spec pins. `unpinned` is the ExternalSecret without those pins.
        if let Some((unpinned, secret)) = external.unpinned.as_deref().zip(secret)
            && options.mode().waits()
            && source.verdict == Verdict::Current
        {
            let verdict = match &recent(client, options, unpinned, "unpinned", secret).await.1 {
                Ok(it) if it.differing.is_empty() && it.added == 0 => Verdict::Current,
                Ok(_) => Verdict::Stale,
                Err(_) => Verdict::Unknown,
            };
            source.entries.iter_mut().filter(|it| it.pinned).for_each(|it| it.newest = Some(verdict));
        }
        sources.push((external, source));
    }

    let owner = secret.and_then(Secret::owner).map(|owner| owner.object);
    sources.sort_by_key(|(external, _)| Some(&external.object) != owner.as_ref());
    sources
}

/// The part of the Ready message that names the absent optional entries. It is only quoted, and decides nothing.
fn absent_optional_entries(source: &Source) -> Option<&str> {
    source.message.split("; ").find(|part| part.starts_with("absent optional entries"))
}

/// Compares `secret` with the stores of `external`, or reuses a recent comparison. `variant` distinguishes the specs
/// that are derived from one generation.
async fn recent(
    client: &Client,
    options: &Options,
    external: &ExternalSecret,
    variant: &str,
    secret: &Secret,
) -> Outcome {
    let read = async { Arc::new((options.clock.now(), query(client, options, external, secret).await)) };
    let Some(recent) = &options.recent_reads else { return read.await };
    let version = secret.metadata.resource_version.as_deref().unwrap_or_default();
    let ExternalSecret { uid, generation, .. } = external;
    recent.get(&*options.clock, format!("{uid}/{generation}/{version}/{variant}"), read).await
}

async fn query(
    client: &Client,
    options: &Options,
    external: &ExternalSecret,
    secret: &Secret,
) -> Result<Comparison, String> {
    let config = resolver_config(client, options).ok_or("not requested")?;
    compare::run(config, external, (&secret.metadata, &secret.data)).await.map_err(|error| {
        if error.is(Cause::WouldIssue) { format!("{error}; use --skip-source") } else { error.to_string() }
    })
}

/// Returns the configuration for reading stores as the operator does, or `None` if the options allow no such read.
fn resolver_config(client: &Client, options: &Options) -> Option<Config> {
    let ambient = options.source.clone()?;
    let mut config =
        Config::new(Api::new(client.clone()), options.clock.clone(), Arc::new(SystemRandom::new()));
    config.ambient = ambient;
    Some(config)
}

/// Writes the result of `comparison` into `source`, as a verdict with its evidence.
fn apply(source: &mut Source, comparison: &Comparison) {
    for entry in &mut source.entries {
        entry.gone = entry.position.is_some_and(|position| comparison.absent_entries.contains(&position));
        entry.current =
            comparison.versions.get(&entry.path).filter(|_| !entry.pinned).cloned().unwrap_or_default();
    }
    source.differing_keys = comparison.differing.iter().cloned().collect();
    let incomparable = Vec::from_iter(comparison.incomparable.iter().cloned());

    (source.verdict, source.evidence) = if comparison.blocked {
        let name =
            |it: &Entry| if it.path.is_empty() { "a match for a find".to_owned() } else { it.remote.clone() };
        let gone = Vec::from_iter(source.entries.iter().filter(|it| it.gone).map(name));
        (Verdict::Stale, format!("the store does not have {}", gone.join(", ")))
    } else if !source.differing_keys.is_empty() {
        let mut evidence =
            format!("the Secret differs from the store in {}", text::keys(&source.differing_keys));
        if !comparison.removed.is_empty() {
            let removed = text::keys(&Vec::from_iter(comparison.removed.iter().cloned()));
            evidence += &format!(", and a refresh can remove {removed}, which the store does not provide");
        }
        (Verdict::Stale, evidence)
    } else if 0 < comparison.added {
        (
            Verdict::Stale,
            format!("the Secret lacks {} of the store", terminal::count(comparison.added, "key")),
        )
    } else if !incomparable.is_empty() {
        (
            Verdict::Unknown,
            format!("{} may depend on a generator, randomness or the time", text::keys(&incomparable)),
        )
    } else if !source.entries.is_empty() && source.entries.iter().all(|entry| entry.generated) {
        (Verdict::Current, "all values are generated, so no store has a newer one".to_owned())
    } else {
        (Verdict::Current, "the Secret has the store's values".to_owned())
    };
}

/// When the stores created the versions that `external` reads. `None` if they were not queried.
pub(crate) async fn version_dates(
    client: &Client,
    options: &Options,
    external: &External,
) -> Option<VersionDates> {
    compare::version_dates(resolver_config(client, options)?, &external.checked).await.ok()
}
