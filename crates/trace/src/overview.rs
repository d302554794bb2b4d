//! One row for each Secret of a cluster. No request is made per object, and no external store is read.

use coffer_runtime::api::{NAMESPACES, SECRETS};
use futures::future::BoxFuture;
use kube::{Client, Error};
use serde::de::IgnoredAny;

use crate::cluster::{Inventory, kinds, list};
use crate::row::row;
use crate::secret::Secret;
use crate::{ListedSecret, Listing, Options, Overview, Search, Verdict, judge};

/// [`listing`], reduced to the fields of an [`Overview`].
///
/// # Errors
/// As for [`listing`].
pub fn overview<'a>(
    client: &'a Client,
    namespace: &'a str,
    options: &'a Options,
) -> BoxFuture<'a, Result<Overview, Error>> {
    Box::pin(async move { Ok(listing(client, namespace, options).await?.into()) })
}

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
        let inventory = Inventory::read(client, &*options.clock, namespace, &kinds::all()).await;
        let (mut rows, mut absent) = (Vec::new(), inventory.expected());
        let mut visit = |secret: Secret| {
            let key = secret.key();
            absent.remove(&key);
            rows.push(row(&inventory, options, &key, Some(&secret.outline())));
        };
        list::each(client, &format!("{}?{}", SECRETS.path(namespace, "", ""), list::PAGED), &mut visit)
            .await?;
        // A list in a misspelt namespace is empty rather than an error.
        if rows.is_empty()
            && !namespace.is_empty()
            && let Err(Error::Api(status)) =
                list::get::<IgnoredAny>(client, &NAMESPACES.path("", namespace, "")).await
            && status.code == 404
        {
            return Err(Error::Api(status));
        }
        absent.retain(|key| namespace.is_empty() || key.namespace == namespace);
        rows.extend(absent.iter().map(|key| row(&inventory, options, key, None)));
        rows.sort_by(|one, other| {
            (&one.row.namespace, &one.row.name).cmp(&(&other.row.namespace, &other.row.name))
        });
        Ok(conclude(rows, inventory, namespace))
    })
}

fn conclude(secrets: Vec<ListedSecret>, inventory: Inventory, namespace: &str) -> Listing {
    let mut searched = inventory.searched;
    searched.insert(0, Search::new(SECRETS.plural, namespace, Ok(())));
    let mut not_checked =
        ["the sources' values", judge::AT_REST, "the content of mounted files", "removed keys", "copies"]
            .map(str::to_owned)
            .to_vec();
    not_checked.extend(judge::unsearched(&searched));
    let verdicts: Vec<Verdict> = secrets.iter().map(|it| it.row.verdict).collect();
    let mut verdict = verdicts.iter().copied().max().unwrap_or(Verdict::Current);
    let mut summary = judge::tally(&verdicts, &not_checked);
    if let Some(Search { resource, message, .. }) = judge::failed(&searched).next() {
        verdict = verdict.max(Verdict::Unknown);
        summary = format!("The list of {resource} failed: {message}. {summary}");
    }
    Listing { verdict, summary, not_checked, searched, secrets }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use coffer_runtime::api::ObjectKey;
    use coffer_runtime::clock::SystemClock;

    use super::*;
    use crate::SearchResult;
    use crate::facts::Facts;
    use crate::gather::Subject;

    #[test]
    fn a_failed_list_is_undetermined_and_a_forbidden_one_is_not_checked() {
        let options = Options::new(Arc::new(SystemClock::new()));
        for (result, expected) in
            [(SearchResult::Failed, Verdict::Unknown), (SearchResult::Forbidden, Verdict::Current)]
        {
            let searched = vec![Search { resource: "externalsecrets", result, ..Search::default() }];
            let mut inventory = Inventory::default();
            inventory.searched.clone_from(&searched);
            let subject =
                Subject { key: ObjectKey::new("ns", "db"), secret: None, timeline: None, unreadable: false };
            let facts = Facts { secret: Some(Default::default()), searched, ..Facts::default() };
            let life =
                judge::Judge { subject: &subject, inventory: &inventory, options: &options }.conclude(&facts);
            let overview = conclude(Vec::new(), inventory, "");
            assert_eq!((life.verdict, overview.verdict), (expected, expected));
            assert!([life.summary, overview.summary].iter().all(|line| line.ends_with("externalsecrets.")));
        }
    }
}
