//! Builds one row for each Secret of a cluster. Only `closer_look` sends requests for single objects.

mod closer_look;

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::input::InputKind;
use coffer_inventory::kinds;
use coffer_inventory::list::{self, Scope, Search};
use coffer_inventory::secret::lifetimes::{Companion, Renewals};
use coffer_inventory::secret::{Outline, Secret};
use coffer_inventory::verdict::Verdict;
use coffer_model::annotations::rotation::COMPANION_TYPE;
use coffer_restart::record::Record;
use coffer_restart::store::RECORD;
use coffer_runtime::api::{NAMESPACES, ObjectKey, SECRETS, percent_encode};
use futures::future::BoxFuture;
use kube::{Client, Error};
use serde::de::IgnoredAny;

use self::closer_look::Draft;
use super::row::{ListedSecret, Listing, Records, row};
use crate::evaluate::judge;
use crate::evaluate::under_way::{self, UnderWay};
use crate::output::summary::{self, Summary};
use crate::search::copies::lag::{Mirroring, Mirrors};
use crate::search::holders::unchecked::{self, Acknowledged, Gap};
use crate::search::holders::{self, Matches};
use crate::search::options::Options;

/// Reports on every Secret in `namespace`, or in all namespaces if it is empty.
///
/// # Errors
/// If Secrets cannot be listed, or the namespace does not exist. All other failures are part of the report.
pub fn listing<'a>(
    client: &'a Client,
    namespace: &'a str,
    options: &'a Options,
) -> BoxFuture<'a, Result<Listing, Error>> {
    Box::pin(async move {
        // List the pods and other objects that use Secrets. `absent` begins with every Secret that they expect, and
        // loses each one that is seen below. `own` has the rotations and restarts under way for each Secret.
        let inventory = Inventory::read(client, &*options.clock, namespace, &kinds::for_secrets()).await;
        let mut absent = inventory.expected();
        let mut own = OwnSecrets::read(client, namespace, &inventory, options).await?;

        // `visit` turns each Secret into a row as it is listed, or into a draft if its row takes further requests to
        // containers. Coffer's own Secrets get no row.
        let mut rows = Vec::new();
        let mut drafts = Vec::new();
        let mut mirrors = Mirrors::default();
        let mut from_metadata = BTreeMap::new();
        let mut visit = |secret: Secret| {
            absent.remove(&secret.key());
            if secret.is_internal() || secret.is_companion() {
                return;
            }

            // The outline describes the Secret without its values. A wait dates its changes with what earlier rounds
            // saw.
            let key = secret.key();
            let mut outline = secret.outline();
            if options.mode().waits() {
                options.copies.date(&key, &mut outline.timeline);
            }
            own.date(&secret, &mut outline);

            let mirroring = Mirroring::of(&secret, &options.reference_table);
            mirrors.replace(&key, mirroring.as_deref(), Some(&outline.timeline));
            // The Secret is not kept, so save what the search for references will need from it: the holders that its
            // metadata implies, such as its owner, and those that a person has acknowledged as harmless.
            let acknowledged = Acknowledged::new(options, &key.namespace, Some(&secret));
            let records = own.take_records(&secret);
            from_metadata.insert(key, (holders::implied(&secret, &options.reference_table), acknowledged));

            let draft = Draft::new(secret, outline, records, &inventory, options);
            if draft.needs_requests() {
                drafts.push(draft);
            } else {
                rows.push(draft.row(&inventory, options));
            }
        };

        list::each(client, &selected_secrets(namespace, options), &mut visit).await?;
        rows.extend(closer_look::rows(drafts, client, &inventory, options).await);
        if rows.is_empty() {
            require_namespace(client, namespace).await?;
        }

        // The Secrets that are referenced and do not exist get rows too.
        absent
            .retain(|key| options.selector.is_none() && (namespace.is_empty() || key.namespace == namespace));
        rows.extend(absent.iter().map(|key| row(&inventory, options, key, None, &Records::default())));
        rows.sort_by(|one, other| (&one.namespace, &one.name).cmp(&(&other.namespace, &other.name)));

        // The search for references and the mirrors need all Secrets, so their results are added last.
        let scope = Scope::new([namespace], &options.searched_namespaces);
        let wanted = from_metadata.keys().cloned().collect();
        let mut matches = holders::search(client, &scope, options, &wanted, &[]).await;
        if own.is_partial {
            matches.gaps.push(under_way::UNREAD.to_owned());
        }
        for listed in &mut rows {
            let key = ObjectKey::new(&listed.namespace, &listed.name);
            let Some((implied, acknowledged)) = from_metadata.remove(&key) else { continue };
            // A mirror's source can be called missing only where every Secret was listed, so not with a selector.
            let whole = options.selector.is_none().then_some(namespace);
            if let Some(lag) = mirrors.lag(&key, whole) {
                listed.note_lag(&lag);
            }

            // Add the objects that name the Secret and whose value trace cannot check.
            let found = matches.of(&key, implied, inventory.has_consumer(&key));
            listed.references += found.len();
            listed.unchecked_holders =
                acknowledged.holders(unchecked::among(&inventory.references(&key, None)).chain(found));
            listed.note_holders(&inventory, options);
        }

        // Give each problem the command that fixes it, and sum up.
        rows.iter_mut().for_each(|listed| listed.advise(options));
        Ok(conclude(rows, inventory, matches, options, namespace))
    })
}

/// The companions and the restart records. They are listed first, so that no other Secret has to be kept.
#[derive(Default)]
pub(super) struct OwnSecrets {
    records: BTreeMap<ObjectKey, Records>,
    renewals: Renewals,
    /// The restart record of each namespace.
    restarts: BTreeMap<String, Record>,
    /// Whether the status of some restarts could not be read.
    is_partial: bool,
}

impl OwnSecrets {
    pub(super) async fn read(
        client: &Client,
        namespace: &str,
        inventory: &Inventory,
        options: &Options,
    ) -> Result<Self, Error> {
        let mut own = Self::default();
        let mut entries = inventory.externals.values().flatten().flat_map(|it| &it.source.entries);
        if entries.any(|it| it.generated) {
            own.renewals = Renewals::read(client, namespace).await;
        }
        let mut add_companion = |secret: Secret| {
            if let Some(companion) = Companion::of(&secret) {
                own.records.entry(companion.target.clone()).or_default().add(&companion, options);
            }
        };
        list::each(client, &secrets_with(namespace, "type", COMPANION_TYPE), &mut add_companion).await?;

        let mut add_record = |secret: Secret| {
            own.restarts.extend(Record::parse(&secret).map(|it| (secret.key().namespace, it)))
        };
        list::each(client, &secrets_with(namespace, "metadata.name", RECORD), &mut add_record).await?;

        for (namespace, record) in &own.restarts {
            if !record.is_active() {
                continue;
            }
            let changes = coffer_restart::status(client, namespace, &options.for_restarts()).await;
            own.is_partial |= changes.is_err();
            for change in changes.into_iter().flatten().filter(|it| it.input.kind == InputKind::Secret) {
                let records = own.records.entry(ObjectKey::new(namespace, &change.input.name)).or_default();
                records.under_way.push(UnderWay::restart(change, options));
            }
        }
        Ok(own)
    }

    /// Dates the values of `secret` by its namespace's record of restarts, which is more exact than its metadata.
    pub(super) fn date(&self, secret: &Secret, outline: &mut Outline) {
        if let Some(record) = self.restarts.get(&secret.key().namespace) {
            record.date(secret, &mut outline.timeline);
            outline.timeline.merge_earlier_values();
        }
    }

    pub(super) fn take_records(&mut self, secret: &Secret) -> Records {
        let mut records = self.records.remove(&secret.key()).unwrap_or_default();
        records.expires = records.expires.into_iter().chain(self.renewals.expiry(secret)).min();
        records
    }
}

/// Returns the path that lists the Secrets with the labels that `options` select.
pub(super) fn selected_secrets(namespace: &str, options: &Options) -> String {
    let mut path = format!("{}?{}", SECRETS.path(namespace, "", ""), list::PAGED);
    if let Some(selector) = &options.selector {
        path.push_str("&labelSelector=");
        percent_encode(selector, &mut path);
    }
    path
}

/// Fails for a misspelt namespace, in which a list is empty rather than an error.
pub(super) async fn require_namespace(client: &Client, namespace: &str) -> Result<(), Error> {
    if !namespace.is_empty()
        && let Err(Error::Api(status)) =
            list::get::<IgnoredAny>(client, &NAMESPACES.path("", namespace, "")).await
        && status.code == 404
    {
        return Err(Error::Api(status));
    }
    Ok(())
}

/// Returns the path that lists the Secrets whose `field` has this `value`.
fn secrets_with(namespace: &str, field: &str, value: &str) -> String {
    let mut path = format!("{}?{}&fieldSelector={field}%3D", SECRETS.path(namespace, "", ""), list::PAGED);
    percent_encode(value, &mut path);
    path
}

/// Derives the overall verdict and summary from the rows and from the lists that were incomplete.
fn conclude(
    secrets: Vec<ListedSecret>,
    inventory: Inventory,
    matches: Matches,
    options: &Options,
    namespace: &str,
) -> Listing {
    let mut searched = inventory.searched;
    searched.insert(0, Search::new(SECRETS.plural, namespace, Ok(())));
    let mut not_checked =
        ["the sources' values", judge::AT_REST, "the content of mounted files", "removed keys", "copies"]
            .map(str::to_owned)
            .to_vec();
    let holders = secrets.iter().flat_map(|it| &it.unchecked_holders).map(|it| it.name(namespace));
    not_checked.extend(unchecked::phrase(holders.collect::<BTreeSet<_>>()));
    not_checked.extend(list::unsearched(&searched).into_iter().chain(matches.gaps));

    let mut verdict = secrets.iter().map(|it| it.verdict).max().unwrap_or(Verdict::Current);
    let mut result = summary::of_listing(&Vec::from_iter(secrets.iter().map(|it| it.standing)));
    let acknowledged = Acknowledged::new(options, namespace, None);
    let mut gaps = acknowledged.failures(&searched, options.mode().waits());
    if options.mode().waits() {
        gaps.extend(acknowledged.gaps(&searched, &matches.searched));
    }
    if let Some(Gap { cause, waiver }) = gaps.first() {
        let remedy = waiver
            .as_ref()
            .map(|it| format!("; to pass without that, add {}", it.flag()))
            .unwrap_or_default();
        verdict = verdict.max(Verdict::Unknown);
        result = format!("Unknown: {cause}{remedy}. {result}");
    }

    searched.extend(matches.searched);
    let summary = Summary::new(&result, &not_checked).to_string();
    Listing { verdict, summary, result, not_checked, searched, secrets }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coffer_runtime::clock::SystemClock;

    use super::*;
    use crate::evaluate::facts::Facts;
    use crate::fixtures::absent_secret;
    use coffer_inventory::list::SearchResult;

    #[test]
    fn an_incomplete_list_counts_as_its_kind_and_the_acknowledgements_say() {
        use SearchResult::{Failed, Forbidden};
        use Verdict::{Current, Unknown};
        for (resource, result, is_waiting, acknowledged, expected) in [
            ("externalsecrets", Failed, false, "", Unknown),
            ("externalsecrets", Failed, false, "List/*", Unknown),
            ("externalsecrets", Failed, true, "List/forbidden", Unknown),
            ("externalsecrets", Failed, true, "List/externalsecrets", Current),
            ("externalsecrets", Forbidden, false, "", Current),
            ("externalsecrets", Forbidden, true, "", Unknown),
            ("externalsecrets", Forbidden, true, "List/forbidden", Current),
            ("nodes", Forbidden, true, "", Current),
            ("events", Forbidden, true, "", Current),
            ("pods", Failed, true, "List/*", Unknown),
            ("pods", Forbidden, true, "List/*", Unknown),
        ] {
            let mut options = Options::new(Arc::new(SystemClock::new()));
            options.follow_copies = is_waiting;
            options.acknowledged.extend(acknowledged.parse());
            let searched = vec![Search { resource, result, ..Search::default() }];
            let mut inventory = Inventory::default();
            inventory.searched.clone_from(&searched);
            let subject = absent_secret();
            let facts = Facts {
                secret: Some(Default::default()),
                searched,
                acknowledged: Acknowledged::new(&options, "ns", None),
                ..Facts::default()
            };
            let trace =
                judge::Judge { subject: &subject, inventory: &inventory, options: &options }.conclude(&facts);
            let rows = vec![row(
                &inventory,
                &options,
                &subject.key,
                Some(&Secret::default().outline()),
                &Records::default(),
            )];
            let overview = conclude(rows, inventory, Matches::default(), &options, "");
            assert_eq!((trace.verdict, overview.verdict), (expected, expected), "{resource} {acknowledged}");
            let summary = Summary::new(&trace.result, &trace.not_checked).to_string();
            assert!([summary, overview.summary].iter().all(|line| line.ends_with(&format!("{resource}."))));
        }
    }
}
